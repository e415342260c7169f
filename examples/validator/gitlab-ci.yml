# .gitlab-ci.yml, for a pipeline schedule. MUSTER_URL and MUSTER_API_TOKEN (masked) are variables of the project.
validate:
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
  script:
    - muster validator run --once --tenant east --product shop --ca-file ca.pem --junit reports -- ./test.sh
  artifacts:
    when: always
    reports:
      junit: reports/*.xml
