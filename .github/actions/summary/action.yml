name: Summary of splitbrain's runs
description: Writes one summary over all jobs that used the run action, and says what is new. See docs/how-to/nightly-runs.md.

inputs:
  fail-on:
    description: "`any` fails the job for every finding that is not known, `new` only for new ones."
    default: any
  jobs:
    description: How many jobs use the run action. With 0, a job is missed only if the nightly before had it.
    default: "0"
  known:
    description: The file of known findings.
    default: known.toml
  keep:
    description: How much of earlier nightlies to keep, such as 30d, 500 or 2GB. Findings are remembered beyond that.
    default: 500MB
  store-url:
    description: Where a later step publishes the directory `store`. Each finding then links to its page.
    default: ""

runs:
  using: composite
  steps:
    - name: Install splitbrain
      shell: bash
      run: bash "$GITHUB_ACTION_PATH/../install.sh"
    - name: Restore the earlier nightlies
      uses: actions/cache/restore@5a3ec84eff668545956fd18022155c47e93e2684 # v4.2.3
      with:
        path: store
        key: splitbrain-${{ github.workflow }}-nightly-${{ github.run_id }}-${{ github.run_attempt }}
        restore-keys: splitbrain-${{ github.workflow }}-nightly-
    - name: Fetch the runs of all jobs
      uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
      with:
        pattern: splitbrain-job-*
        path: splitbrain-jobs
    - name: Summarize
      id: summary
      shell: bash
      env:
        FAIL_ON: ${{ inputs.fail-on }}
        JOBS: ${{ inputs.jobs }}
        PIPELINE: ${{ github.run_id }}
        KNOWN: ${{ inputs.known }}
        KEEP: ${{ inputs.keep }}
        STORE_URL: ${{ inputs.store-url }}
      run: |
        code=0
        splitbrain runs summary splitbrain-jobs/* --store store --annotate github \
          --expect-jobs "$JOBS" --pipeline "$PIPELINE" \
          --fail-on "$FAIL_ON" --known "$KNOWN" --keep "$KEEP" --store-url "$STORE_URL" || code=$?
        # A verdict fails the job only in the last step, after the store is saved.
        [ "$code" -le 2 ] || exit "$code"
        echo "code=$code" >> "$GITHUB_OUTPUT"
    - name: Save the store for the next nightly
      uses: actions/cache/save@5a3ec84eff668545956fd18022155c47e93e2684 # v4.2.3
      with:
        path: store
        key: splitbrain-${{ github.workflow }}-nightly-${{ github.run_id }}-${{ github.run_attempt }}
    - name: Keep the pages
      id: pages
      uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
      with:
        name: splitbrain-store
        path: store
        overwrite: true
        retention-days: 7
    - name: Report
      shell: bash
      env:
        CODE: ${{ steps.summary.outputs.code }}
        DOWNLOAD: ${{ steps.pages.outputs.artifact-url }}
      run: |
        cat store/nights/latest.md >> "$GITHUB_STEP_SUMMARY"
        printf '\n[Download all pages](%s), and open index.html.\n' "$DOWNLOAD" >> "$GITHUB_STEP_SUMMARY"
        exit "$CODE"
