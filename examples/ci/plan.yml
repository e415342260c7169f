# .github/workflows/fleet.yml, or .gitea/workflows/fleet.yml, of the repository that the Git source `stores` follows. The
# runner has muster, curl and jq, and the jobs need only the role viewer. On GitHub they log in with their ID token,
# through the provider github of docs/sign-on.md. On Gitea the runner needs a stored login with only that role.
# A fork can edit this file, and then use the runner with its logins. So do not run the workflows of forks on this runner.
name: fleet
on:
  pull_request:
    branches: [main]
  push:
    branches: [main]
# A source applies only its newest commit, so the run for an older one has nothing to wait for.
concurrency:
  group: fleet-${{ github.ref }}
  cancel-in-progress: true
env:
  MUSTER_TENANT: acme
  CONSOLE: ${{ vars.MUSTER_URL }} # https://muster.example.com
jobs:
  fleet:
    # A plan shows the fleet's settings, so pull requests from forks get none. See the note at the top.
    if: github.event_name == 'push' || github.event.pull_request.head.repo.full_name == github.repository
    runs-on: [self-hosted, linux]
    permissions:
      contents: read
      id-token: write
      pull-requests: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Log in for one hour
        run: |
          # On GitHub a missing ID token is an error, and never leads to the runner's own login.
          if [ -n "${GITEA_ACTIONS:-}" ]; then exit 0; fi
          export MUSTER_IDENTITY="$RUNNER_TEMP/muster"
          echo "MUSTER_IDENTITY=$MUSTER_IDENTITY" >>"$GITHUB_ENV"
          muster login "$CONSOLE" --provider github
      - name: Post the plan, or its errors
        if: github.event_name == 'pull_request'
        env:
          TOKEN: ${{ github.token }}
          NUMBER: ${{ github.event.pull_request.number }}
        run: |
          code=0
          muster plan --source stores -o markdown >"$RUNNER_TEMP/plan.md" || code=$?
          if [ -s "$RUNNER_TEMP/plan.md" ]; then
            jq --raw-input --slurp '{body: .}' "$RUNNER_TEMP/plan.md" |
              curl --fail --silent --show-error --output /dev/null --data-binary @- \
                --header "Authorization: token $TOKEN" --header 'Content-Type: application/json' \
                "$GITHUB_API_URL/repos/$GITHUB_REPOSITORY/issues/$NUMBER/comments"
          fi
          exit "$code"
      - name: Wait until the commit runs everywhere
        if: github.event_name == 'push'
        run: muster source status stores --commit "$GITHUB_SHA" --wait=30m
