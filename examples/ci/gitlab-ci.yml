# .gitlab-ci.yml of a repository with the folder app (an application repository). The runner has muster. An admin has
# created the deployment, and the token for the project's variable MUSTER_TOKEN (masked and protected):
#   muster role bind ci deployer --tenant acme --deployment app
#   muster token create --kind api --name ci
release:
  rules:
    - if: $CI_COMMIT_BRANCH == "main"
  resource_group: release
  variables:
    MUSTER_SERVER: https://muster.example.com
  script:
    # GitLab leaves a missing variable unset, and muster would then use a login of the runner.
    - export MUSTER_TOKEN="$MUSTER_TOKEN"
    - muster image build app --locked --push --tag "app:$CI_COMMIT_SHA" --deploy app/deploy.yaml
    - muster rollout status app --wait=10m
