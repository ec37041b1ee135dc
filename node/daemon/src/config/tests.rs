//! Tests of the options that flags and files produce.

use super::*;
use std::collections::BTreeSet;

#[test]
fn no_flag_or_key_is_in_the_table_twice() {
    let mut flags = BTreeSet::new();
    let mut keys = BTreeSet::new();
    for Setting { flag, key, .. } in settings() {
        assert!((flag.is_empty() || flags.insert(flag)) && keys.insert(key), "{key}");
    }
}

#[test]
fn the_file_and_the_flags_mean_the_same() {
    let file = r#"{"default-address-pools": [{"base": "10.8.0.0/16", "size": 24}], "icc": false, "bip": "",
        "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 1, "Hard": 2}}, "cdi-spec-dirs": [],
        "default-network-opts": {"bridge": {"a": "b"}}, "authorization-plugins": [], "selinux-enabled": false}"#;
    let flags = "default-address-pool=base=10.8.0.0/16,size=24 icc=false default-ulimit=nofile=1:2 \
                 feature=cdi=false default-network-opt=bridge=a=b";
    let [file, flags] = [load("", file), load(flags, "")].map(|one| one.unwrap().options.engine);
    assert_eq!((file.network.address_pools[0].size, file.containers.ulimits[0].hard), (24, 2));
    assert_eq!((file.network, file.containers), (flags.network, flags.containers));
}

#[test]
fn a_bad_file_is_refused_with_line_key_and_reason() {
    for (flags, file, expected) in [
        ("", "{\n\"debug\": true,\n}", "trailing comma at line 3"),
        (
            "",
            "{\n\"debug\": 1,\n\"log-opts\": {\"debug\": \"\\\"}\"}}",
            "line 2: `debug`: expected true or",
        ),
        ("", r#"{"registry_mirror": []}"#, "did you mean `registry-mirrors`?"),
        ("", r#"{"registry-mirrors": ["host"]}"#, "invalid mirror"),
        ("", r#"{"insecure-registries": ["host:99999"]}"#, "expected HOST[:PORT]"),
        ("", r#"{"authorization-plugins": ["opa"]}"#, "not supported: Shoal has no authorization"),
        ("", r#"{"labels": ["a=1", "a=2"]}"#, "conflict labels"),
        ("", "{\n\"log-opts\": {\"size\": \"1\"}}", "line 2: `log-opts`: "),
        (
            "tls=true tlsverify=false",
            r#"{"hosts": ["tcp://"]}"#,
            "line 1: `hosts`: the API gives root",
        ),
        (
            "http-proxy=a",
            r#"{"proxies": {"http-proxy": "http://u:p@b"}}"#,
            "(from flag: a, from file: http://xxxxx:xxxxx@b)",
        ),
    ] {
        let message = load(flags, file).err().expect(file).to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn only_values_that_ask_for_other_behaviour_cause_a_warning() {
    let warned = |file| -> Vec<_> {
        load("", file).unwrap().not_honoured().map(|(setting, _)| setting.key).collect()
    };
    let same = r#"{"storage-driver": "overlay2", "exec-opts": ["native.cgroupdriver=cgroupfs"], "builder": {}}"#;
    let other = r#"{"storage-driver": "zfs", "exec-opts": ["native.cgroupdriver=systemd"],
        "builder": {"gc": {"enabled": true, "defaultKeepStorage": "20GB"}}}"#;
    assert!(warned(same).is_empty());
    assert_eq!(warned(other), ["storage-driver", "exec-opts", "builder"]);
}

fn load(flags: &'static str, text: &str) -> Result<Config, ConfigError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let flags = flags.split(' ').filter_map(|flag| flag.split_once('='));
    Config::load(&Invocation {
        program: Program::Dockerd,
        config_file: Some(file.path().into()),
        validate: true,
        stop_containers: false,
        flags: flags.map(|(flag, value)| (flag, vec![value.to_owned()])).collect(),
    })
}
