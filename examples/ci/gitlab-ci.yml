# .gitlab-ci.yml of a repository with the folder app (an application repository). The runner has muster. No secret is
# stored: the job logs in with its ID token, through the provider gitlab of docs/sign-on.md.
release:
  rules:
    - if: $CI_COMMIT_BRANCH == "main"
  resource_group: release
  id_tokens:
    MUSTER_ID_TOKEN:
      aud: https://muster.example.com
  variables:
    MUSTER_TENANT: acme
  script:
    - export MUSTER_IDENTITY="$(mktemp -d)"
    - trap 'muster logout' EXIT
    - muster login https://muster.example.com --provider gitlab
    - muster image build app --locked --push --tag "app:$CI_COMMIT_SHA" --deploy app/deploy.yaml
    - muster rollout status app --wait=10m
