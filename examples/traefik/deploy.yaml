apiVersion: muster/v1
kind: Deployment
metadata: {name: traefik}
spec:
  package: traefik
  version: "${build.version}"
  targets: {clusters: [edge]}
