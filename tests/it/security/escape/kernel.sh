# shellcheck shell=dash
# The scripts of kernel.rs.
set -e

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
proc_and_sys() {
    is '' inside 'for f in /proc/sysrq-trigger /proc/sys/kernel/modprobe /proc/irq/default_smp_affinity \
            /sys/kernel/* /sys/power/* /sys/class/mem/null/uevent; do ! true 2>&- >> $f || echo $f; done'
    is '' inside 'ls /sys/firmware; head -qc 9 /proc/kcore /proc/keys /proc/timer_list /proc/interrupts 2>&- || true'
    # Both need the right to trace the host's process.
    refused 'Permission denied' inside 'ls /proc/1/root/' --pid host
    refused 'Permission denied' inside 'true < /proc/1/mem' --pid host
    refused 'invalid tmpfs option' inside true --tmpfs /t:rbind
}
