# .github/workflows/validate.yml. The runner has muster; the repository has ca.pem and test.sh.
name: validate
on:
  schedule:
    - cron: "*/15 * * * *"
  workflow_dispatch:
jobs:
  validate:
    runs-on: self-hosted
    steps:
      - uses: actions/checkout@v4
      - run: muster validator run --once --tenant east --product shop --ca-file ca.pem -- ./test.sh
        env:
          MUSTER_URL: ${{ vars.MUSTER_URL }}
          MUSTER_API_TOKEN: ${{ secrets.MUSTER_API_TOKEN }}
