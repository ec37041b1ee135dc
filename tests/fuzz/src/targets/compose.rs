//! Compose files. An input has the form of a case in `lib/compose/golden`: `--- NAME` starts each
//! file.

use super::target::{Target, files};
use shoal_compose::compose_config;
use std::io;
use std::path::Path;

pub(super) const TARGET: Target = Target {
    name: "compose",
    run,
    seeds,
    words: "${ :- :+ :? $$ &a *a <<: !reset !override !!str null true [] {} \n--- \\u é 65535 -1 0x \
            9223372036854775807 18446744073709551615 1e99 .5 1-65535 /udp [::1] /0 /32 ms h gb \
            services: networks: volumes: secrets: configs: include: extends: env_file: profiles: \
            deploy: ports: expose: healthcheck: depends_on: build: ulimits: tmpfs: devices: cpus: \
            mem_limit: shm_size: stop_grace_period: restart: extra_hosts: sysctls: ipam: logging:",
};

fn run(input: &[u8]) {
    let Ok(text) = str::from_utf8(input) else { return };
    let disk: Vec<_> = text.split("\n--- ").filter_map(|file| file.split_once('\n')).collect();
    let read = |path: &Path| {
        let file = disk.iter().find(|(name, _)| Path::new("/").join(name) == path);
        file.map(|(_, text)| text.as_bytes().to_vec()).ok_or(io::ErrorKind::NotFound.into())
    };
    let Ok(printed) = compose_config(&read) else { return };
    // The printed file is equivalent to the input, so parsing and printing it again must give the
    // same text.
    let again = compose_config(&|path| match path.to_str() {
        Some("/compose.yaml") => Ok(printed.clone().into_bytes()),
        _ => read(path),
    });
    // Expanded YAML aliases can make the printed file larger than a Compose file may be, and then
    // it is not compared.
    if printed.len() < 1 << 20 {
        assert_eq!(again.map_err(|err| err.to_string()), Ok(printed));
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let golden = files("lib/compose/golden", ".txt").concat();
    // A case's files end at its first command.
    let cases = golden.split("=== ").filter_map(|case| case.split_once("\n$ "));
    let cases = cases.filter_map(|(case, _)| Some(format!("{}\n", case.split_once("\n--- ")?.1)));
    let examples = files("examples", "compose.yaml");
    let examples = examples.iter().map(|text| format!("compose.yaml\n{text}"));
    cases.chain(examples).map(String::into_bytes).collect()
}
