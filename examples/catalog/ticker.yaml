# A package with two profiles: `muster catalog show ticker`. A stored version never changes, so a change needs another version.
apiVersion: muster/v1
kind: Package
metadata: {name: ticker}
spec:
  version: "1.0"
  displayName: Ticker
  description: Counts, and prints a line for each step
  applications:
  - {name: ticker, version: "1.0", driver: exec, numPartitions: 1, stateless: true, image: ../ticker-exec/image}
  profiles:
  - name: quiet
    description: One replica
    parameters:
    - &site {name: SITE, description: Begins each line, mandatory: true, suggestedValues: [Oslo, Lima]}
    - {name: INTERVAL, description: Seconds between two lines, type: number, default: 5, validator: "[1-9][0-9]*"}
  - name: busy
    description: Three replicas, and a line each second
    overrides:
      ticker: {numPartitions: 3, env: {INTERVAL: 1}}
    parameters: [*site]
