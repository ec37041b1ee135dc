# shellcheck shell=bash
# Generated Dockerfiles give the same files and settings here and in BuildKit: cold, and after each kind of change.
# SEEDS chooses the Dockerfiles. Functions that draw a random number must not run in a subshell, which has another seed.

buildkit=unix://$PWD/buildkit.sock
PATH=$PATH:/usr/sbin "$SHOAL_BUILDKITD" --root "$PWD/buildkit" --addr "$buildkit" --otel-socket-path "$PWD/otel.sock" \
    --containerd-worker=false --oci-worker-net host 2>buildkit.log &
soon "$SHOAL_BUILDCTL" --addr "$buildkit" debug workers >/dev/null
mkdir -p context/{root/bin,tree}
cp /bin/busybox context/root/bin
for name in sh cat cp echo env find grep ls mkdir sort stat touch; do ln -s busybox context/root/bin/$name; done
echo hush >secret

# pick VARIABLE CHOICE…
pick() { printf -v "$1" %s "${@:RANDOM % ($# - 1) + 2:1}"; }

# Prints one instruction of stage number $stage. Whatever it observes goes to /out/$step.
instruction() {
    local name other value from sharing out=/out/$((++step))
    pick name A B C G
    pick other A B C G TARGETARCH TARGETSTAGE
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
    pick value "v$step" "v$step" '' "\$$other" "\${$other:-d}x" "\"\${$other:+p} q\"" "'\$$other'" "\${$other#v}\$1z" 'a$$b\$c'
    pick from base "s$((RANDOM % stage))"
    pick sharing shared Locked private
    case $((RANDOM % 22)) in
    0 | 1 | 2) echo "ENV $name=$value" ;;
    3 | 4 | 5) echo "ARG $name=$value" ;;
    6 | 7) echo "ARG $other" ;;
    8) echo "ARG PATH=/opt/$step:\$PATH" ;;
    9) echo "ENV $name=$value B=\$$name" ;;
    10) echo "LABEL l$step=$value" ;;
    11) echo "WORKDIR w\${$name:+$step}" ;;
    12) echo "COPY --from=$from /out $out" ;;
    13) echo "COPY --chmod=\${$name:+600} tree $out" ;;
    14) printf '%s\n' "COPY <<END $out" "$value \\\\ \\n" END ;;
    15) echo "RUN --mount=from=$from,source=/out,target=/m,ro=1 cp -r /m $out" ;;
    16) echo "RUN --mount=type=cache,id=$seed-$step,from=$from,source=/out,target=/m,sharing=$sharing cp -r /m $out" ;;
    17) printf '%s\n' "WORKDIR /b$step" "RUN --mount=type=bind,source=tree,rw cp -r . $out; touch lost" ;;
    18) echo "RUN --mount=type=tmpfs,target=t/\${$name:+u} touch t/lost; ls t >$out" ;;
    19) echo "RUN --mount=type=secret,id=key --mount=type=secret,id=none,env=$name cat /run/secrets/key >$out; echo \${$name-unset} >>$out" ;;
    20) echo "RUN --mount=type=cache,id=$seed,target=/c echo $step >>/c/$step; cp /c/$step /runs/" ;;
    21) echo "RUN env | grep -i -E '^([ABCG]|PATH|TARGET.*|.*_proxy)=' | sort >$out" ;;
    esac
}

dockerfile() {
    RANDOM=$seed step=0
    printf '%s\n' 'ARG G=global C' 'FROM scratch AS base' 'COPY root /' 'COPY tree /out' "RUN mkdir /runs; echo $seed >/seed" \
        'ENV A=base' 'FROM base AS s0' 'COPY input /out/'
    for stage in 1 2 3; do
        pick parent base "s$((stage - 1))" "s$((stage - 1))"
        echo "FROM ${parent:?} AS s$stage"
        [[ $parent != base ]] || echo "COPY --from=s$((stage - 1)) /out /out/before"
        for _ in 1 2 3 4 5 6; do instruction; done
        echo "RUN echo \"\$A|\$B|\$C|\$G|\$PATH|\$http_proxy\" >/out/end$stage"
    done
}

# describe IMAGE SKIPPED: its settings and files, apart from the directory SKIPPED.
describe() {
    shoal inspect "$1" -f '{{json .Config.Env}} {{json .Config.Labels}} {{.Config.WorkingDir}}'
    shoal run --rm --network none "$1" sh -ec "
        paths=\$(find / -xdev | grep -v -E '^(/bin|/etc|/proc|/sys|/dev|$2)(/|\$)' | sort)
        stat -c '%n %F %a %u:%g' \$paths; grep -s '' \$paths || true"
}

# compare CHANGE SKIPPED [--no-cache]: builds with $args on both sides.
compare() {
    shoal build -q -t ours --secret id=key,src=secret "${args[@]/#/--build-arg=}" "${@:3}" context >/dev/null
    "$SHOAL_BUILDCTL" --addr "$buildkit" build --frontend dockerfile.v0 --local context=context --local dockerfile=context \
        --secret id=key,src=secret "${args[@]/#/--opt=build-arg:}" "${@:3}" --output type=docker,name=theirs,dest=theirs.tar \
        2>said || fail "seed $seed, $1: $(cat context/Dockerfile said)"
    shoal load -i theirs.tar >/dev/null
    describe theirs "$2" >theirs.txt
    describe ours "$2" >ours.txt
    diff -U2 theirs.txt ours.txt >&2 || fail "seed $seed, $1: $(cat context/Dockerfile)"
}

for seed in ${SEEDS:-$(seq 8)}; do
    args=()
    dockerfile >context/Dockerfile
    echo one >context/input
    echo leaf >context/tree/leaf
    chmod 644 context/tree/leaf
    rm -f context/tree/added
    compare cold /nothing
    compare unchanged /nothing
    compare 'without cache' /nothing --no-cache
    # /runs counts how often steps ran. After a change, either builder may rightly run a step that the other has cached.
    echo other >context/input
    compare 'changed content' /runs
    chmod 755 context/tree/leaf
    touch context/tree/added
    compare 'changed mode and names' /runs
    args=(A=given G=)
    compare 'changed arguments' /runs
    args=(B=given C=given TARGETARCH=given HTTP_PROXY=proxy)
    sed -i 's/^ENV A=base/ENV A=changed C=base/' context/Dockerfile
    compare 'changed base' /runs
done
