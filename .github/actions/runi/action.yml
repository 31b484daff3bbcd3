name: Runi
description: Check, test and diff a workspace of data contracts and pipelines, and report breaking changes on the pull request.
author: the Runi authors
branding:
  icon: git-pull-request
  color: orange
inputs:
  directory:
    description: The directory of the workspace, with Runi.toml.
    default: .
  base:
    description: The revision to compare with. Defaults to the base of the pull request, or to the commit before the push.
    default: ""
  environment:
    description: The environment in Runi.toml.
    default: dev
  cluster:
    description: The text for `runi login`, to show the plan of this cluster too. Needs `id-token` write permission.
    default: ""
  version:
    description: The version of runi to install, a tag of its repository. Ignored when runi is already on the PATH.
    default: v0.1.0
  comment:
    description: Whether to comment on the pull request. The comment is updated on every push. Needs `pull-requests` write permission.
    default: "true"
  sarif:
    description: Whether to upload findings to code scanning. Needs `security-events` write permission.
    default: "true"
  token:
    description: The token for the comment.
    default: ${{ github.token }}
outputs:
  exit-code:
    description: 0 no problems, 1 problems or a denied change, 2 the base or the workspace was not found, 4 a problem of the machine or the repository.
    value: ${{ steps.run.outputs.exit-code }}
  report:
    description: The directory with comment.md, diff.json, check.sarif, diff.sarif and tests.json. Empty when there is no workspace.
    value: ${{ steps.run.outputs.report }}
runs:
  using: composite
  steps:
    - name: Install runi
      shell: bash
      env:
        RUNI_REPOSITORY: ${{ github.action_repository }}
        RUNI_VERSION: ${{ inputs.version }}
      run: |
        if ! command -v runi > /dev/null; then
          RUNI_BIN="$RUNNER_TEMP/runi-$RUNI_VERSION" sh "$GITHUB_ACTION_PATH/../../../packaging/install.sh"
          echo "$RUNNER_TEMP/runi-$RUNI_VERSION" >> "$GITHUB_PATH"
        fi
    - name: Fetch the history for the comparison
      shell: bash
      working-directory: ${{ inputs.directory }}
      env:
        BASE: ${{ inputs.base || github.event.pull_request.base.sha || github.event.before }}
      run: |
        if [ "$(git rev-parse --is-shallow-repository)" = true ]; then
          git fetch --quiet --unshallow --tags origin \
            || echo "::warning title=Runi::cannot fetch the history; check out with 'fetch-depth: 0'"
        fi
        # After a forced push, the previous commit is on no branch, but the server may still have it.
        if [[ "$BASE" =~ ^[0-9a-f]{40}$ ]] && [ -n "${BASE//0/}" ] && ! git cat-file -e "$BASE^{commit}" 2> /dev/null; then
          git fetch --quiet origin "$BASE" || echo "::warning title=Runi::commit $BASE was not found; the default branch is compared with instead"
        fi
    - name: Check, test, diff
      id: run
      shell: bash
      working-directory: ${{ inputs.directory }}
      env:
        ASKED: ${{ inputs.base }}
        EVENT: ${{ github.event.pull_request.base.sha || github.event.before }}
        ENVIRONMENT: ${{ inputs.environment }}
        CLUSTER: ${{ inputs.cluster }}
        BLOB_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.event.pull_request.head.sha || github.sha }}/
      run: |
        # A directory of its own: one job may review several workspaces.
        report="$(mktemp -d "$RUNNER_TEMP/runi-report.XXXXXX")"
        against=()
        # A base from the input must exist. The event's base may be missing: the first push of a branch has none, and a forced push may have lost it.
        if [ -n "$ASKED" ]; then
          against=(--base "$ASKED")
        elif [ -n "${EVENT//0/}" ] && git cat-file -e "$EVENT^{commit}" 2> /dev/null; then
          against=(--base "$EVENT")
        fi
        plan=()
        # A pull request from a fork has no identity, and nobody is there to confirm a login. It still gets the rest.
        if [ -n "$CLUSTER" ] && ! { [ -n "${ACTIONS_ID_TOKEN_REQUEST_URL:-}" ] && runi login -- "$CLUSTER"; }; then
          echo "::warning title=Runi::cannot log in at the cluster, so there is no plan; the job needs the permission 'id-token: write'"
        fi
        if [ -n "$CLUSTER${RUNI_CLUSTER:-}" ]; then
          plan=(--plan)
        fi
        code=0
        runi --env "$ENVIRONMENT" ci "${against[@]}" "${plan[@]}" --out "$report" --blob-url "$BLOB_URL" || code=$?
        echo "exit-code=$code" >> "$GITHUB_OUTPUT"
        # Without a workspace there is no report to upload.
        if [ -f "$report/comment.md" ]; then
          echo "report=$report" >> "$GITHUB_OUTPUT"
        fi
    - name: Upload the findings of the check
      if: ${{ inputs.sarif == 'true' && always() && steps.run.outputs.report != '' }}
      uses: github/codeql-action/upload-sarif@v3
      with:
        sarif_file: ${{ steps.run.outputs.report }}/check.sarif
        category: runi-check/${{ inputs.directory }}
    - name: Upload the findings of the diff
      if: ${{ inputs.sarif == 'true' && always() && steps.run.outputs.report != '' }}
      uses: github/codeql-action/upload-sarif@v3
      with:
        sarif_file: ${{ steps.run.outputs.report }}/diff.sarif
        category: runi-diff/${{ inputs.directory }}
    - name: Comment on the pull request
      if: ${{ inputs.comment == 'true' && github.event_name == 'pull_request' && always() && steps.run.outputs.report != '' }}
      uses: actions/github-script@v7
      env:
        REPORT: ${{ steps.run.outputs.report }}
      with:
        github-token: ${{ inputs.token }}
        script: |
          const body = require("fs").readFileSync(`${process.env.REPORT}/comment.md`, "utf8");
          const anchor = body.split("\n", 1)[0];
          const { owner, repo } = context.repo;
          const issue_number = context.issue.number;
          try {
            // Anybody can write a comment that begins with the anchor, so only our own is updated.
            const { viewer } = await github.graphql("query { viewer { login } }");
            const comments = await github.paginate(github.rest.issues.listComments, { owner, repo, issue_number, per_page: 100 });
            const mine = comments.find((comment) => comment.user?.login === viewer.login && comment.body?.startsWith(anchor));
            if (mine) {
              await github.rest.issues.updateComment({ owner, repo, comment_id: mine.id, body });
            } else {
              await github.rest.issues.createComment({ owner, repo, issue_number, body });
            }
          } catch (error) {
            if (error.status !== 403) throw error;
            // A pull request from a fork has no write permission; the job's summary has the same text.
            core.warning(`there is no permission to comment: ${error.message}`);
          }
    - name: Exit with the code of runi
      if: ${{ always() && steps.run.outputs.exit-code != '' }}
      shell: bash
      env:
        CODE: ${{ steps.run.outputs.exit-code }}
      run: exit "$CODE"
