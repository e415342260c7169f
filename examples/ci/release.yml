# .github/workflows/release.yml of a repository with the folders service (a Dockerfile) and app (an application
# repository). The runner has muster, and its Docker trusts the registry. An admin has created both deployments, and
# the token for the secret MUSTER_TOKEN:
#   muster role bind ci deployer --tenant acme --deployment service --deployment app
#   muster token create --kind api --name ci
name: release
on:
  push:
    branches: [main]
concurrency: release
env:
  MUSTER_SERVER: ${{ vars.MUSTER_URL }} # https://muster.example.com
  REGISTRY: ${{ vars.MUSTER_REGISTRY }} # HOST:7402
jobs:
  release:
    runs-on: [self-hosted, linux]
    environment: production
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v4
      - name: Build, push and deploy the service
        env:
          MUSTER_TOKEN: ${{ secrets.MUSTER_TOKEN }}
          # The runner empties this folder after each job.
          DOCKER_CONFIG: ${{ runner.temp }}/docker
        run: |
          muster token pass | docker login "$REGISTRY" --username ci --password-stdin
          docker build --tag "$REGISTRY/acme/service:$GITHUB_SHA" service
          docker push "$REGISTRY/acme/service:$GITHUB_SHA"
          muster deploy "service:$GITHUB_SHA" --name service --wait=10m
      - name: Build, push and deploy the application
        env:
          MUSTER_TOKEN: ${{ secrets.MUSTER_TOKEN }}
        run: |
          muster image build app --locked --push --tag "app:$GITHUB_SHA" --deploy app/deploy.yaml
          muster rollout status app --wait=10m
