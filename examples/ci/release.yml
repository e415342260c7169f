# .github/workflows/release.yml of a repository with the folders lib (an npm package), service (a Dockerfile) and
# app (an application repository). The runner has muster, and trusts the registry. No secret is stored: the job logs in
# with its ID token, through the provider github of docs/sign-on.md.
name: release
on:
  push:
    branches: [main]
concurrency: release
env:
  MUSTER_TENANT: acme
  CONSOLE: ${{ vars.MUSTER_URL }} # https://muster.example.com
  REGISTRY: ${{ vars.MUSTER_REGISTRY }} # HOST:7402
jobs:
  release:
    runs-on: [self-hosted, linux]
    environment: production
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v4
      - name: Log in for one hour
        run: |
          # The runner empties this folder after each job.
          export MUSTER_IDENTITY="$RUNNER_TEMP/muster"
          printf '%s\n' "MUSTER_IDENTITY=$MUSTER_IDENTITY" "DOCKER_CONFIG=$RUNNER_TEMP/docker" >>"$GITHUB_ENV"
          muster login "$CONSOLE" --provider github
      - name: Publish the library, if its version is new
        working-directory: lib
        run: |
          export NPM_CONFIG_USERCONFIG="$RUNNER_TEMP/npmrc"
          pass="$(muster token pass)"
          printf '%s\n' "registry=https://$REGISTRY/npm/$MUSTER_TENANT/" "//$REGISTRY/npm/$MUSTER_TENANT/:_authToken=$pass" >"$NPM_CONFIG_USERCONFIG"
          id="$(node -p 'const own = require("./package.json"); own.name + "@" + own.version')"
          [ -n "$(npm view "$id" version 2>/dev/null)" ] || npm publish
      - name: Build and push the service
        run: |
          muster token pass | docker login "$REGISTRY" --username ci --password-stdin
          docker build --secret "id=npmrc,src=$RUNNER_TEMP/npmrc" --tag "$REGISTRY/$MUSTER_TENANT/service:$GITHUB_SHA" service
          docker push "$REGISTRY/$MUSTER_TENANT/service:$GITHUB_SHA"
      - name: Deploy the service
        run: muster deploy "service:$GITHUB_SHA" --name service --selector ring=test --wait=10m
      - name: Build, push and deploy the application
        run: |
          muster image build app --locked --push --tag "app:$GITHUB_SHA" --deploy app/deploy.yaml
          muster rollout status app --wait=10m
