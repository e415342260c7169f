# The update that fails: version 2.4 uses the scanner, and crashes in the stores that have a legacy one.
apiVersion: muster/v1
kind: Package
metadata: {name: checkout}
spec:
  version: "2.4"
  displayName: Checkout
  description: Runs the tills
  applications:
  - name: checkout
    version: "2.4"
    driver: exec
    image: ../store/image
    numPartitions: 1
    stateless: true
    limits: {cpu: 100m, memory: 32MiB}
    env: {SITE: "${cluster.name}", WORK: printed receipt, SCANNER: "${cluster.labels.scanner}"}
---
apiVersion: muster/v1
kind: Deployment
metadata: {name: checkout}
spec:
  package: checkout
  version: "2.4"
  targets: {selector: {role: store}}
  strategy:
    waves: [{selector: {ring: early}}]
    onFailure: pause
