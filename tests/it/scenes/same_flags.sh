# Every flag in the help of Docker's client is in ours, but for those of docs/client.md's "What is missing".
absent='cpu-count|cpu-percent|io-max.*|disable-content-trust|kernel-memory|checkpoint.*|pause|kubernetes|kubeconfig'
absent+='|default-stack-orchestrator|availability|group|.*-bytes|scope|secret|sharing|topology-.*|type'
for command in '' build run create exec attach commit cp events export history images import inspect kill load login logs ps \
    pull push restart rm rmi save search start stats stop update {container,image,network,volume}\ {ls,inspect,rm,prune} \
    network\ {create,connect,disconnect} volume\ create system\ {df,prune,info} context\ {create,ls,rm,update,inspect}; do
    ours=$(shoal $command --help)
    for flag in $(docker $command --help | grep -oE '^ {2,6}(-., )?--[a-z0-9-]+' | grep -vE -- "--($absent)$"); do
        [[ $ours == *\ $flag[]\ [$'\n']* ]] || fail "shoal $command lacks $flag"
    done
done
