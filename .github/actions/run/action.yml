name: splitbrain run
description: Runs one splitbrain command, and keeps its runs for the summary action. See docs/how-to/nightly-runs.md.

inputs:
  arguments:
    description: What follows `splitbrain`, such as `nightly nightly.toml --shard 3/20`. Quotes keep spaces; nothing is expanded.
    required: true
  name:
    description: Names the artefact. It must be unique within the workflow run.
    required: true
  accept:
    description: Exit codes that let this job pass. By default every verdict does, and the summary decides.
    default: "0 1 2"

runs:
  using: composite
  steps:
    - name: Install splitbrain
      shell: bash
      run: bash "$GITHUB_ACTION_PATH/../install.sh"
    - name: Allow user namespaces
      # Ubuntu 24.04 restricts them, and partitions on `local` need them. A self-hosted runner outlives the job, so it is left alone.
      shell: bash
      run: |
        setting=kernel.apparmor_restrict_unprivileged_userns
        if [ "${RUNNER_ENVIRONMENT:-}" = github-hosted ] && [ "$(sysctl -n "$setting" 2>/dev/null)" = 1 ]; then
          sudo -n sysctl -w "$setting=0" || echo "::warning title=splitbrain::User namespaces stay restricted; see splitbrain doctor local"
        fi
    - name: Run
      shell: bash
      env:
        ARGUMENTS: ${{ inputs.arguments }}
        ACCEPT: ${{ inputs.accept }}
        SPLITBRAIN_STORE: splitbrain-jobs/${{ inputs.name }}
      run: |
        lines=$(xargs printf '%s\n' <<< "$ARGUMENTS")
        mapfile -t words <<< "$lines"
        code=0
        splitbrain "${words[@]}" || code=$?
        case " $ACCEPT " in
          *" $code "*) ;;
          *) echo "::error title=splitbrain::Exit code $code is not one of: $ACCEPT"; exit 1 ;;
        esac
    - name: Keep the runs
      if: always()
      uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
      with:
        name: splitbrain-job-${{ inputs.name }}
        # Run directories and a shard's manifest begin with their date. The links named "latest" would be uploaded as copies.
        path: splitbrain-jobs/${{ inputs.name }}/*/2*/
        if-no-files-found: error
        overwrite: true
        retention-days: 30
