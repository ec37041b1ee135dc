# shellcheck shell=bash
# Every flag in the help of Docker's client is in ours, but for those of docs/reference/client.md's "What is missing".
absent='cpu-count|cpu-percent|io-max.*|disable-content-trust|kernel-memory|checkpoint.*|pause|kubernetes|kubeconfig'
absent+='|default-stack-orchestrator|availability|group|.*-bytes|scope|secret|sharing|topology-.*|type'
compared=0
has_flags() {
    local ours theirs flag words
    read -ra words <<<"$1"
    ours=$(shoal "${words[@]}" --help)
    # The first screen leaves the global options to the full list.
    [[ $1 ]] || ours=$(shoal commands)
    theirs=$(docker "${words[@]}" --help)
    for flag in $(grep -oE '^ {2,6}(-., )?--[a-z0-9-]+' <<<"$theirs" | grep -vE -- "--($absent)$" || true); do
        compared=$((compared + 1))
        [[ $ours == *\ ${flag}[]\ [$'\n']* ]] || fail "shoal $1 lacks $flag"
    done
}
for command in '' build run create exec attach commit cp events export history images import inspect kill load login logs ps \
    pull push restart rm rmi save search start stats stop update {container,image,network,volume}\ {ls,inspect,rm,prune} \
    network\ {create,connect,disconnect} volume\ create system\ {df,prune,info} context\ {create,ls,rm,update,inspect}; do
    has_flags "$command"
done

# The commands of a cluster are those that Docker's client lists, and lack only the flags for Kubernetes.
absent='kubeconfig|namespace|all-namespaces|orchestrator'
for group in service node swarm secret config stack; do
    commands=$(docker $group --help | sed -n '/^Commands:/,/^$/s/^  \([a-z-]*\) .*/\1/p')
    [[ $commands ]] || fail "docker $group lists no commands"
    for command in $commands; do has_flags "$group $command"; done
done
# Some commands have no flags, but a help in another layout must not make all of them look like that.
((compared > 600)) || fail "only $compared flags were found in the help of Docker's client"
