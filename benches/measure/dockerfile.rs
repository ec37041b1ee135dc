//! Times a build of ten steps, compared with other builders.

use crate::figures::{first_if_brief, record_time};
use crate::hosts::Hosts;
use crate::run::{Engine, engines};
use crate::series::Series;
use anyhow::{Result, ensure};
use std::path::Path;

/// The number of timed builds of each kind, after one warm-up build.
const TIMES: usize = 5;
const SOURCE_FILES: usize = 100;
const SOURCE_FILE_BYTES: usize = 10_000;
/// A Dockerfile with ten steps after `FROM`. A changed source file invalidates the cache from the
/// seventh step on.
const DOCKERFILE: &str = r#"FROM busybox:latest
ENV APP=/app
WORKDIR /app
RUN mkdir -p /var/cache/app && echo app:x:999:999::/app:/bin/sh >>/etc/passwd
COPY dependencies .
RUN mkdir lib && for name in $(cat dependencies); do seq 1000 >lib/$name; done
COPY assets assets
COPY src src
RUN cat src/* lib/* >bundle
EXPOSE 8080
CMD ["wc", "-c", "bundle"]
"#;

pub(crate) async fn measure(times: Option<usize>) -> Result<()> {
    let mut hosts = Hosts::start(1, 0).await?;
    let outcome = series(&mut hosts, times.unwrap_or(TIMES)).await;
    hosts.finish(outcome).await
}

/// Returns each builder's command line, to which the build options are appended.
fn builders(hosts: &Hosts) -> Result<Vec<Engine>> {
    let mut builders = Vec::new();
    let mut add = |name, before: &[&str], argv: &[String], after: &[&str]| {
        let words = before.iter().copied().chain(argv.iter().map(String::as_str));
        let argv = words.chain(after.iter().copied()).map(str::to_owned).collect();
        builders.push(Engine { name, argv });
    };
    for Engine { name, argv } in engines(hosts, "manager1")? {
        match name {
            "shoal" => add(name, &[], &argv, &["build"]),
            "docker" => {
                // Attestations would give even a cached build a new image id.
                let buildkit = ["env", "DOCKER_BUILDKIT=1", "BUILDX_NO_DEFAULT_ATTESTATIONS=1"];
                add("docker, BuildKit", &buildkit, &argv, &["build"]);
            }
            _ => {}
        }
    }
    if let Ok(line) = std::env::var("SHOAL_BENCH_BUILDAH") {
        add("buildah", &line.split_whitespace().collect::<Vec<_>>(), &[], &["--layers"]);
    }
    Ok(builders)
}

async fn series(hosts: &mut Hosts, times: usize) -> Result<()> {
    hosts.add_docker().await?;
    let builders = builders(hosts)?;
    let dir = tempfile::tempdir()?;
    write_context(dir.path())?;
    let context = dir.path().display().to_string();
    println!("min / median / max");
    let kinds = [("cold", &["--no-cache"][..]), ("cached", &[]), ("one file changed", &[])];
    for &(kind, flags) in first_if_brief(&kinds, 1) {
        let args = [flags, &["-q", "-t", "shoal-bench", &context]].concat();
        let mut series: Vec<_> =
            builders.iter().map(|_| (Series::default(), String::new())).collect();
        for number in 0..=times {
            if kind == "one file changed" {
                std::fs::write(dir.path().join("src/0"), number.to_string())?;
            }
            for (builder, (series, last_id)) in builders.iter().zip(&mut series) {
                // Flush dirty pages, so that no builder's time includes the writeback of another
                // builder's data.
                nix::unistd::sync();
                let (id, took) = builder.run(&args).await?;
                if number > 0 {
                    ensure!(
                        (id == *last_id) == (kind == "cached"),
                        "{}: the build was not {kind}",
                        builder.name
                    );
                    series.push(took);
                }
                *last_id = id;
            }
        }
        for (number, (builder, (took, _))) in builders.iter().zip(&series).enumerate() {
            let ratio = if number == 0 { String::new() } else { series[0].0.ratio(took) };
            println!("{kind}, {}: {took}{ratio}", builder.name);
            record_time(&format!("build, {kind}"), builder.name, took.median())?;
        }
    }
    Ok(())
}

fn write_context(dir: &Path) -> Result<()> {
    std::fs::write(dir.join("Dockerfile"), DOCKERFILE)?;
    std::fs::write(dir.join("dependencies"), "one two three four five")?;
    for directory in ["src", "assets"] {
        std::fs::create_dir(dir.join(directory))?;
        for number in 0..SOURCE_FILES {
            let text = format!("{directory:7}{number:3}").repeat(SOURCE_FILE_BYTES / 10);
            std::fs::write(dir.join(directory).join(number.to_string()), text)?;
        }
    }
    Ok(())
}
