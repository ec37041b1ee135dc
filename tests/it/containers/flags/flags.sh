# shellcheck shell=dash
# The scripts of mod.rs.
set -e

inspected_host_config() {
    shoal create --name one -m 64m --annotation a=b --cgroup-parent "$PARENT/x" --ipc none --cgroupns host \
        --device-cgroup-rule 'c 1:* r' --device-read-bps /dev/loop0:1m --gpus 2 --runtime runc --init \
        --isolation default --userns host --volume-driver local --security-opt no-new-privileges --tmpfs /t \
        --mount type=image,src=busybox,dst=/i,image-subpath=bin --mount src=vol,dst=/v,volume-subpath=s \
        --mount type=bind,src=/usr,dst=/b,bind-recursive=disabled,consistency=cached busybox true
    is '134217728 67108864 b 3' shoal inspect one -f \
        '{{.HostConfig.MemorySwap}} {{.HostConfig.ShmSize}} {{.HostConfig.Annotations.a}} {{len .Mounts}}'
    config=$(shoal inspect -f '{{json .HostConfig}}' one)
    has '"Warnings":[]' post /containers/create?name=two '{"Image":"busybox","Cmd":["true"],"HostConfig":'"$config}"
    is "$config" shoal inspect -f '{{json .HostConfig}}' two
    is "$(shoal inspect -f '{{json .Mounts}}' one)" shoal inspect -f '{{json .Mounts}}' two
}

volatile_layer() {
    idle kept; idle brief --rm
    refused 0 shoal exec kept grep -c volatile /proc/mounts
    is 1 shoal exec brief grep -c volatile /proc/mounts
    shoal exec brief sh -c 'echo written >/file'
    shoal restart -t 0 brief
    is written shoal exec brief cat /file
}
