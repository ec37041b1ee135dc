#!/usr/bin/env bash
# The action's second step. It logs in, and plans, deploys or removes a stack. See action.yml.
# No credential is written to a file, and a session ends with this script.
set -euo pipefail

fail() {
    echo "::error::$*"
    exit 1
}

log_in() {
    export SHOAL_HOST=$INPUT_ADDRESS SHOAL_TOKEN
    if [ -n "$INPUT_TOKEN" ]; then
        SHOAL_TOKEN=$INPUT_TOKEN
    else
        SHOAL_TOKEN=$(shoal user login --ci --print-token ${INPUT_USER:+"--as=$INPUT_USER"} -- "$INPUT_ADDRESS")
        trap 'shoal user logout >/dev/null || echo "::warning::the session could not be ended, and lasts until it expires"' EXIT
    fi
    echo "::add-mask::$SHOAL_TOKEN"
}

# `add_lines PREFIX TEXT` adds an argument for each line that is not empty.
add_lines() {
    local line
    while read -r line; do
        [ -z "$line" ] || arguments+=("$1$line")
    done <<<"$2"
}

plan() {
    local plan
    plan=$(mktemp "$RUNNER_TEMP/plan.XXXXXX")
    shoal stack deploy --plan "${arguments[@]}" | tee "$plan"
    { printf '### Plan\n\n' && sed 's/^/    /' "$plan"; } >>"$GITHUB_STEP_SUMMARY"
}

deploy() {
    local told url
    told=$(mktemp "$RUNNER_TEMP/deploy.XXXXXX")
    shoal stack deploy "${arguments[@]}" | tee "$told"
    # The summary at the end lists the addresses of the routes.
    url=$(sed -n '/[Ss]tack .* runs version /,$ s|^  \(https\{0,1\}://[^ ]*\).*|\1|p' "$told" | sed -n 1p)
    echo "url=$url" >>"$GITHUB_OUTPUT"
    [ -z "$url" ] || printf '\nDeployed to <%s>\n' "$url" >>"$GITHUB_STEP_SUMMARY"
}

[ -n "$INPUT_ADDRESS" ] || fail "the input address is empty"
[ -n "$INPUT_STACK${INPUT_TARGET-}" ] || fail "the inputs stack and target are both empty"
arguments=()
add_lines --compose-file= "$INPUT_FILES"
add_lines --target= "${INPUT_TARGET-}"
add_lines --expires= "$INPUT_EXPIRES"
add_lines --variables= "${INPUT_VARIABLES:-}"
add_lines '' "$INPUT_ARGUMENTS"
arguments+=(-- "${INPUT_STACK:-.}")

case $INPUT_COMMAND in
plan)
    log_in
    plan
    ;;
deploy)
    log_in
    plan
    deploy
    ;;
remove)
    [ -n "$INPUT_STACK" ] || fail "to remove a stack, name it in the input stack"
    log_in
    shoal stack rm --detach=false -- "$INPUT_STACK"
    ;;
*) fail "the input command must be deploy, plan or remove" ;;
esac
