//! Samples of the wire format that running shims use. Add samples, but never change an existing
//! one.

use super::*;
use crate::Stage;
use serde_json::{Value, json};

#[track_caller]
fn check<T: Serialize + DeserializeOwned>(value: Value, body: &[u8]) {
    let mut bytes = [&[body.len() as u8 + 1, 0, 0, 0, 1], body].concat();
    assert_eq!(frame(&T::deserialize(&value).unwrap()).unwrap(), bytes, "{value}");
    assert_eq!(json!(take_frame::<T>(&mut bytes).unwrap().unwrap()), value);
}

#[test]
fn requests_keep_their_bytes() {
    let check = check::<Request>;
    check(json!("Status"), &[0]);
    check(json!("Start"), &[1]);
    check(json!({"Kill": {"signal": 15, "all": true}}), &[2, 30, 1]);
    check(json!("Pause"), &[3]);
    check(json!("Resume"), &[4]);
    check(json!({"Resize": {"columns": 300, "rows": 24}}), &[5, 251, 44, 1, 24]);
    check(json!("Wait"), &[6]);
    for stdout in [false, true] {
        let mut streams = json!({"stdin": true, "stdout": stdout, "stderr": false});
        check(json!({"Attach": streams}), &[9, 1, stdout.into(), 0]);
        streams["process"] = json!("p");
        check(json!({"Exec": streams}), &[7, 1, b'p', 1, stdout.into(), 0]);
    }
    check(json!({"KillExec": {"signal": 9}}), &[8, 18]);
    check(json!({"RenewDeadline": {"boottime_ns": 7}}), &[10, 1, 7]);
    check(json!("Stats"), &[11]);
    check(json!({"Update": {"resources": "r"}}), &[12, 1, b'r']);
    check(json!({"Delete": {"force": true}}), &[13, 1]);
    check(json!({"Freeze": {"limit_ms": 7}}), &[14, 7]);
    check(json!("Thaw"), &[15]);
}

#[test]
fn responses_keep_their_bytes() {
    let check = check::<Response>;
    check(json!("Done"), &[0]);
    for (tag, phase) in (0..).zip("SettingUp Ready Starting Running Paused Exited".split(' ')) {
        check(json!({"Status": {"shim_pid": 7, "init_pid": 8, "phase": phase}}), &[1, 7, 8, tag]);
    }
    let stages = "Bundle Validate Stdio Cgroup Namespaces Rootfs Mounts Devices Kernel Credentials Seccomp Exec";
    for (tag, stage) in (0..).zip(stages.split(' ')) {
        let failure = json!({"stage": stage, "message": "m", "errno": 2});
        check(json!({"Failed": failure}), &[2, tag, 1, b'm', 1, 4]);
    }
    for (tag, kind) in (0..).zip(["WrongState", "Invalid", "Unsupported", "Kernel"]) {
        check(json!({"Refused": {"kind": kind, "message": "m"}}), &[3, tag, 1, b'm']);
    }
    let exit = json!({"code": 3, "signal": 9, "oom_killed": true, "fenced": false, "at": 7});
    check(json!({"Exited": exit}), &[4, 6, 1, 18, 1, 0, 14]);
    check(json!({"ExecStarted": {"pid": 7}}), &[5, 7]);
    check(json!({"ExecExited": {"code": 3, "signal": 9}}), &[6, 6, 1, 18]);
    check(json!("Attached"), &[7]);
    let stats = json!({
        "cpu": {"usage_ns": 2, "user_ns": 3, "system_ns": 4, "periods": 5, "throttled_periods": 6, "throttled_ns": 7},
        "memory": {"usage_bytes": 8, "max_usage_bytes": 9, "limit_bytes": 10, "inactive_file_bytes": 11,
            "anon_bytes": 12, "file_bytes": 13, "oom_kills": 14},
        "pids": {"current": 15, "limit": 16},
        "block_io": [{"major": 2, "minor": 3, "read_bytes": 4, "write_bytes": 5, "read_ops": 6, "write_ops": 7}],
    });
    let bytes = [8, 2, 3, 4, 5, 6, 7, 8, 9, 1, 10, 11, 12, 13, 14, 15, 1, 16, 1, 2, 3, 4, 5, 6, 7];
    check(json!({"Stats": stats}), &bytes);
}

#[test]
fn enums_in_responses_gain_no_variant_that_an_older_daemon_could_not_read() {
    assert!(plain::decode::<Phase>(&[6]).is_err());
    assert!(plain::decode::<Stage>(&[12]).is_err());
    assert!(plain::decode::<RefusalKind>(&[4]).is_err());
}

#[test]
fn data_frames_keep_their_bytes() {
    assert_eq!([DATA_STDIN, DATA_STDOUT, DATA_STDERR, DATA_END], [0, 1, 2, 3]);
    assert_eq!(data_header(DATA_STDERR, DATA_BYTES_MAX), [2, 0, 0, 1, 0]);
}

#[test]
fn an_exec_description_is_a_plain_oci_process_to_older_versions() {
    let process = oci_spec::runtime::Process::default();
    let ours = json!(ExecDescription { process: process.clone(), kill_daemons: true });
    assert_eq!(ours["kill_daemons"], true);
    assert_eq!(oci_spec::runtime::Process::deserialize(ours).unwrap(), process);
    let theirs = ExecDescription::deserialize(json!(process)).unwrap();
    assert_eq!((theirs.process, theirs.kill_daemons), (process, false));
}
