# Jobs to extend: .splitbrain-run for each test, and .splitbrain-summary once. See docs/how-to/nightly-runs.md.
# To divide one command among jobs, set `parallel: N` and add `--shard $CI_NODE_INDEX/$CI_NODE_TOTAL` to it.

.splitbrain:
  image: python:3.12
  before_script:
    - command -v splitbrain || pip install "${SPLITBRAIN_PACKAGE:?Set it to the path or git URL of splitbrain}"

.splitbrain-run:
  extends: .splitbrain
  variables:
    SPLITBRAIN_ACCEPT: "0 1 2" # every verdict lets the job pass, and the summary decides
  script:
    - |
      lines=$(xargs printf '%s\n' <<< "${SPLITBRAIN_ARGUMENTS:?Set it to what follows splitbrain}")
      mapfile -t words <<< "$lines"
      code=0
      SPLITBRAIN_STORE="splitbrain-jobs/$CI_JOB_ID" splitbrain "${words[@]}" || code=$?
      case " $SPLITBRAIN_ACCEPT " in
        *" $code "*) ;;
        *) echo "Exit code $code is not one of: $SPLITBRAIN_ACCEPT"; exit 1 ;;
      esac
  artifacts:
    when: always
    expire_in: 30 days
    paths: [splitbrain-jobs]

.splitbrain-summary:
  extends: .splitbrain
  stage: .post
  when: always
  resource_group: splitbrain-$CI_COMMIT_REF_SLUG # two summaries at once would overwrite each other's cache
  variables:
    SPLITBRAIN_FAIL_ON: any
    SPLITBRAIN_JOBS: "0" # how many jobs run tests; with 0, a job is missed only if the nightly run before had it
    SPLITBRAIN_KNOWN: known.toml
    SPLITBRAIN_KEEP: 80MB # by default, GitLab rejects artefacts above 100 MB
  cache:
    key: splitbrain-$CI_COMMIT_REF_SLUG
    when: always
    paths: [store]
  script:
    - rm -f store/nights/latest.* store/nights/annotations.json # never publish the last nightly run's reports again
    - >-
      splitbrain runs summary splitbrain-jobs/* --store store --annotate gitlab
      --expect-jobs "$SPLITBRAIN_JOBS" --pipeline "$CI_PIPELINE_ID"
      --fail-on "$SPLITBRAIN_FAIL_ON" --known "$SPLITBRAIN_KNOWN" --keep "$SPLITBRAIN_KEEP"
      --store-url "$CI_JOB_URL/artifacts/file/store"
  artifacts:
    when: always
    expire_in: 7 days
    paths: [store]
    reports:
      junit: store/nights/latest.xml
      annotations: store/nights/annotations.json
