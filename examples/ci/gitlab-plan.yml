# .gitlab-ci.yml of the repository that the Git source `stores` follows. The runner has muster and curl, and the jobs need
# only the role viewer. They log in with their ID token, through the provider gitlab of docs/sign-on.md. COMMENT_TOKEN
# (masked) is a variable of the project: an access token with the role Reporter and the scope api.
# A fork can edit this file, and a pipeline that a member starts for it in this project would get that token. So turn off
# the project's setting ci_allow_fork_pipelines_to_run_in_parent_project.
.muster:
  # A source applies only its newest commit, so the job for an older one has nothing to wait for.
  interruptible: true
  id_tokens:
    MUSTER_ID_TOKEN:
      aud: https://muster.example.com
  variables:
    MUSTER_TENANT: acme
  before_script:
    - export MUSTER_IDENTITY="$(mktemp -d)"
    - trap 'muster logout' EXIT
    - muster login https://muster.example.com --provider gitlab

plan:
  extends: .muster
  rules:
    # A plan shows the fleet's settings, so merge requests from forks get none.
    - if: $CI_PIPELINE_SOURCE == "merge_request_event" && $CI_MERGE_REQUEST_SOURCE_PROJECT_ID == $CI_MERGE_REQUEST_PROJECT_ID
  script:
    - |
      code=0
      plan="$(muster plan --source stores -o markdown)" || code=$?
      if [ -n "$plan" ]; then
        printf '%s\n' "$plan" |
          curl --fail --silent --show-error --output /dev/null --data-urlencode body@- \
            --header "PRIVATE-TOKEN: $COMMENT_TOKEN" \
            "$CI_API_V4_URL/projects/$CI_MERGE_REQUEST_PROJECT_ID/merge_requests/$CI_MERGE_REQUEST_IID/notes"
      fi
      exit "$code"

wait:
  extends: .muster
  rules:
    - if: $CI_COMMIT_BRANCH == "main"
  script:
    - muster source status stores --commit "$CI_COMMIT_SHA" --wait=30m
