//! Every chore of the project behind one command: `cargo xtask …`.

mod arm;
mod binaries;
mod build_times;
mod clients;
mod commands;
mod cross;
mod deny;
mod examples;
mod from_source;
mod fuzz;
mod installers;
mod machine;
mod mutants;
mod nodejs;
mod package;
mod providers;
mod proxy;
mod reboot;
mod report;
mod simulate;
mod stacks;
mod suite;
mod times;
mod toolchain;
mod tools;
mod upgrade;
mod web;

use anyhow::{Result, bail};
use binaries::Profile;
use clients::Variables;
use commands::{cargo, example, root, run, sealed, without_package};
use machine::{install, is_installed, require_root};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use suite::{Suite, Tests};
use times::Phases;

const USAGE: &str = "\
usage: cargo xtask COMMAND

  demo [FLAG…]     make the quick build, with the dashboard if there is Node.js, and run `shoal playground demo`
  install [--dir DIR] [amd64] [arm64]
                   build the dashboard and the optimised `shoal`, and put it on the PATH; also the binaries that it
                   sends to servers of these architectures (on a Mac they are built in Docker)
  test             install what the tests need, build, and run an end-to-end test of every feature
  test WORD…       the same for the tests with a WORD in their name, from any test suite
                   (`volumes::` names an area, which is a directory of tests/it)
  long [FILTER…]   the `long` test suite, one test at a time: more faults, heavy loads and third-party conformance tests
  clients [FILTER…]
                   the test scripts in tests/it/clients/scenes with the current Docker client, Compose and libraries (needs Go, or
                   prebuilt programs in the variables that docs/contributing/test-suites.md lists)
  escape           attack the container boundary (docs/explanations/security.md); also part of `ci`
  model-check      visit every state of updates and failover in a small cluster, for under 30 minutes on two cores
  model-check CONFIGURATION [DISTURBANCE…]
                   only one configuration; with disturbances, print the shortest counterexamples
  simulate MINUTES search new small schedules of the simulation for MINUTES, on all cores
  simulate replay SEED|FILE
                   repeat one small schedule
  simulate shrink SEED|FILE GUARANTEE
                   simplify a schedule for as long as it violates GUARANTEE, and save it
  simulate large MINUTES
                   run the large scenario with new seeds for MINUTES, on all cores
  simulate seed SEED
                   repeat one run of the large scenario
  soak [MINUTES] [SEED]
                   random faults on four hosts, for 15 minutes by default; a failure keeps the seed and the logs
  rollouts [ROUNDS] [SEED]
                   updates, drains and node removals under random faults on five hosts; a round takes about 30 s
  endurance [MINUTES] [RELEASES]
                   releases and requests on three hosts, for two hours by default; fails if memory, descriptors or disks grow
  upgrade [COMMIT] upgrade five hosts under load to a simulated next version; with COMMIT, also from that commit to this checkout
                   and back
  stacks SHOAL DIR count the stack and Compose files below DIR that the program SHOAL accepts, compared with Docker's tools
                   (docs/reference/compatibility.md)
  fast [FILTER…]   the tests that need neither root nor packages
  check            format, lints, documentation, the book, unused dependencies, shell scripts, the dashboard's types, lints
                   and unit tests, the workflows for GitHub (installs its tools)
  cross [TARGET…]  lint and link the client for macOS and all of Shoal for ARM, or only for these targets of Rust; runs
                   nothing (installs the compilers)
  web              build the dashboard into web/dist, for the next build of `shoal` to embed (needs Node.js and npm)
  book             render docs/ into target/book (installs mdbook if it is missing)
  deny             licences, bans, sources, and advisories if they can be fetched (installs cargo-deny if it is missing)
  build PLATFORM [dist|release]
                   build the optimised binary into target/binaries, with the dashboard that `web` has built:
                   linux-amd64, linux-arm64, macos-amd64 or macos-arm64; as for a package, or with `release` as `install` does
  package [BINARY…]
                   make archives, Debian packages and checksums in target/package, from these binaries or else from a
                   build for this machine; for a release also install.sh and Homebrew's formula (installs lintian)
  fuzz MINUTES [TARGET…]
                   run each fuzz target of tests/fuzz for MINUTES (installs g++ and bubblewrap if they are missing)
  fuzz repeat TARGET FILE
                   run a fuzz target on one input
  mutants MINUTES [FLAG…]
                   mutation testing of the planner and of the rules for primary nodes, fencing and permissions, for MINUTES;
                   fails if the tests miss a mutant (installs cargo-mutants, and passes the flags to it)
  bench NAME [ARG…] run a benchmark with the `dist` profile: scheduler, raft, runtime, image; with the whole product, as root:
                   cluster [network], failover, floating, busy, run, dockerfile, images, overlay [traffic|rolling|requests|tables],
                   idle [five|growing], growth, access [ROUNDS], agents [AGENTS], release [shoal|swarm] [TIMES],
                   netstate [SERVICES], spread [shoal|swarm] [MB], updates [shoal|swarm] [REPLICAS], stack [shoal|swarm] [TIMES],
                   lookups [shoal|swarm] [SERVICES], creates [shoal|swarm] [SERVICES],
                   drain [shoal|swarm] [TIMES], quorum [shoal|swarm] [TIMES],
                   beside PATH [containers|services|failover|OVERLAY PART]… [PAIRS] (alternating with another build of shoal)
  bench nomad [TIMES]
                   one node compared with Nomad, idle and starting tasks (installs it; needs dockerd)
  bench dashboard  the dashboard in Chromium, with 10,000 tasks and with 5,000 lines of log a second
  bench proxy [ROUNDS [SERVE]]
                   the HTTPS proxy compared with Caddy, Traefik and HAProxy (installs them), or with another build of it
  bench trips [PATH]
                   round trips, bytes and times of a client over ssh with 100 ms of latency, compared with Docker's client and another
                   build of shoal (needs sshd)
  bench volumes [PERCENT] [PART…]
                   pauses, moves and copies of volumes, at this percentage of the default sizes (installs rsync)
  bench wordpress [ROUNDS]
                   requests a second and memory of WordPress, compared with Compose with Traefik (installs them)
  bench build [COMMIT…]
                   time the first build and rebuilds of these commits and of HEAD
  bench report     run the benchmarks of docs/reference/measurements.md, and write its table and chart
  bench redraw     only write the table and chart, from the figures in measurements.tsv
  ci               deny, check, all tests but those of `long`, and short cases with the current buildx, Compose and SDK
  guest [CASE…] [-- TEST…]
                   tests on Debian's kernel in a QEMU virtual machine: cgroup v2, and
                   WireGuard in the kernel (downloads the kernel; `--list` shows the cases)
  guest reboot|memory [BINARY]
                   only a case that boots a whole Debian and installs the package
  guest arm|arm-16k|mixed [BINARY]
                   only a case on an emulated ARM machine; BINARY is a prebuilt `shoal` for ARM
";

/// Debian packages that the tests use as reference tools and peers, each with a file whose presence
/// shows that it is installed.
const PACKAGES: &[(&str, &str)] = &[
    ("docker-registry", "docker-registry"),
    ("bind9-dnsutils", "dig"),
    ("wireguard-tools", "wg"),
    ("busybox-static", "busybox"),
    ("conntrack", "conntrack"),
    ("curl", "curl"),
    ("rsyslog", "rsyslogd"),
    ("systemd", "journalctl"),
    ("openssl", "openssl"),
    ("golang-cfssl", "cfssl"),
    ("git", "git"),
    ("openssh-client", "ssh-agent"),
    ("dropbear-bin", "dropbearkey"),
    ("skopeo", "skopeo"),
    ("umoci", "umoci"),
    ("xz-utils", "xz"),
    ("bzip2", "bzip2"),
    ("zstd", "zstd"),
    ("runc", "runc"),
    ("crun", "crun"),
    ("nftables", "nft"),
    ("iptables", "iptables-legacy"),
    ("iproute2", "ip"),
    ("util-linux", "nsenter"),
    ("e2fsprogs", "mkfs.ext4"),
    ("btrfs-progs", "mkfs.btrfs"),
    ("nginx", "nginx"),
    ("redis-server", "redis-server"),
    ("etcd-server", "etcd"),
    ("postgresql", "pg_ctlcluster"),
    ("pgbackrest", "pgbackrest"),
    ("pebble", "pebble"),
    ("socat", "socat"),
    ("rclone", "rclone"),
    ("restic", "restic"),
    ("sqlite3", "sqlite3"),
    ("attr", "setfattr"),
    ("fuse3", "fusermount3"),
    ("procps", "sysctl"),
    ("mmdebstrap", "mmdebstrap"),
    ("binutils", "strip"),
    ("chromium-headless-shell", "chromium-headless-shell"),
    ("python3", "python3"),
    ("python3-flask", "/usr/lib/python3/dist-packages/flask"),
    ("python3-gunicorn", "/usr/lib/python3/dist-packages/gunicorn"),
    ("python3-psycopg", "/usr/lib/python3/dist-packages/psycopg"),
    ("tzdata", "/usr/share/zoneinfo/Asia/Kolkata"),
];
/// The Debian packages that `guest` needs to create its virtual machine and to run backups in it.
const GUEST_PACKAGES: &[(&str, &str)] =
    &[("qemu-system-x86", "qemu-system-x86_64"), ("kmod", "depmod"), ("restic", "restic")];
/// The Debian packages that the tests of CI need in addition to `PACKAGES`.
const CI_PACKAGES: &[(&str, &str)] = &[
    ("knot", "knotd"),
    ("unbound", "unbound"),
    ("minisign", "minisign"),
    ("vde2", "wirefilter"),
    ("ruby", "ruby"),
];
/// The Debian packages that only the long tests need.
const LONG_PACKAGES: &[(&str, &str)] = &[
    ("docker-compose", "docker-compose"),
    ("php-cli", "php"),
    ("php-fpm", "/usr/share/doc/php-fpm"),
    ("php-mysql", "/usr/share/doc/php-mysql"),
    ("mariadb-server-core", "mariadb-install-db"),
    ("wordpress", "/usr/share/wordpress"),
    ("wordpress-theme-twentytwentythree", "/usr/share/doc/wordpress-theme-twentytwentythree"),
    ("php-pgsql", "/usr/share/doc/php-pgsql"),
    ("prometheus", "prometheus"),
    ("prometheus-alertmanager", "prometheus-alertmanager"),
    ("prometheus-node-exporter", "prometheus-node-exporter"),
    ("haproxy", "haproxy"),
    ("nghttp2-client", "h2load"),
    ("mosquitto", "mosquitto"),
    ("rsync", "rsync"),
    ("mosquitto-clients", "mosquitto_pub"),
    ("dpkg-dev", "dpkg-scanpackages"),
    ("patroni", "patroni"),
    ("python3-etcd", "/usr/share/doc/python3-etcd"),
    ("etcd-client", "etcdctl"),
];
/// The Debian package that is needed to install the Python libraries of the client tests.
const VIRTUALENV_PACKAGE: (&str, &str) = ("virtualenv", "virtualenv");
/// Docker's client. One test script needs Debian's, even if another one is first in `PATH`.
const DOCKER_PACKAGE: (&str, &str) = ("docker.io", "/usr/bin/docker");

/// The filter for the test scripts that `ci` runs with the current Docker clients.
const EVERYDAY_SCENES: &str = "scenes::root_everyday_";

/// Crates whose tests need neither root nor packages.
const FAST: &[&str] = &[
    "shoal-atomic-file",
    "shoal-spawn",
    "shoal-units",
    "shoal-model",
    "shoal-wire",
    "shoal-compose",
    "shoal-dockerfile",
    "shoal-traefik",
    "shoal-formats",
    "shoal-guarantees",
    "shoal-scheduler",
    "shoal-transport",
    "shoal-store",
    "shoal-raft",
    "shoal-rules",
    "shoal-manager",
];

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    let outcome = match words.as_slice() {
        ["test"] => test(&Tests::everyday()),
        ["test", words @ ..] if !words.iter().any(|word| word.starts_with('-')) => {
            test(&Tests::named(words))
        }
        ["long", filters @ ..] => long(filters),
        ["clients", filters @ ..] => clients(filters),
        ["fast", filters @ ..] => fast(filters),
        ["escape"] => test(&Tests::named(&["escape::"])),
        ["soak", numbers @ ..] if numbers.len() <= 2 => soak(numbers),
        ["rollouts", numbers @ ..] if numbers.len() <= 2 => rollouts(numbers),
        ["endurance", numbers @ ..] if numbers.len() <= 2 => endurance(numbers),
        ["model-check", arguments @ ..] => simulate::model_check(arguments),
        ["simulate", arguments @ ..] => simulate::simulate(arguments),
        ["upgrade"] => upgrade(None),
        ["upgrade", commit] => upgrade(Some(commit)),
        ["stacks", shoal, dir] => stacks::measure(shoal, dir),
        ["check"] => check(),
        ["cross", triples @ ..] => cross::cross(triples),
        ["web"] => web::build(),
        ["book"] => book(),
        ["deny"] => deny::deny(),
        ["fuzz", "repeat", target, input] => fuzz::repeat(target, input),
        ["fuzz", minutes, targets @ ..] => fuzz::fuzz(minutes, targets),
        ["mutants", minutes, flags @ ..] => mutants::mutants(minutes, flags),
        ["bench", "build", commits @ ..] => build_times::measure(commits),
        ["bench", "dashboard"] => web::bench(),
        ["bench", "proxy", rounds @ ..] => proxy::bench(rounds),
        ["bench", "volumes", args @ ..] => {
            bench_script("volumes", &[("rsync", "rsync")], &[], args)
        }
        ["bench", "trips", args @ ..] => {
            bench_script("trips", &[("python3", "python3")], &[], args)
        }
        ["bench", "wordpress", rounds @ ..] => bench_wordpress(rounds),
        ["bench", "nomad", times @ ..] => report::beside_nomad(times),
        ["bench", "report"] => report::measure_and_write(),
        ["bench", "redraw"] => report::write(),
        ["bench", name, args @ ..] => bench(name, args),
        ["demo", flags @ ..] => from_source::demo(flags),
        ["install", "--dir", dir, servers @ ..] => from_source::install(Some(dir), servers),
        ["install", servers @ ..] => from_source::install(None, servers),
        ["build", platform] | ["build", platform, "dist"] => {
            binaries::build_named(platform, Profile::Dist)
        }
        ["build", platform, "release"] => binaries::build_named(platform, Profile::Release),
        ["package", binaries @ ..] => package::package(binaries),
        ["guest", name, binary] if reboot::is_case(name) && Path::new(binary).is_file() => {
            require_root().and_then(|()| reboot::run_case(name, Path::new(binary)))
        }
        ["guest", name, binary] if arm::is_case(name) && Path::new(binary).is_file() => {
            arm::run_case(name, Path::new(binary))
        }
        ["guest", args @ ..] => guest(args),
        ["ci"] => ci(),
        _ => {
            eprint!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Installs the packages that all tests need, plus the packages in `further`.
fn install_packages(further: &[(&str, &str)]) -> Result<()> {
    install(&[PACKAGES, &[DOCKER_PACKAGE], further].concat())
}

/// Runs `tests`, and installs only what their test suites need.
fn test(tests: &Tests) -> Result<()> {
    require_root()?;
    install_packages(&[])?;
    let suite = Suite::build()?;
    let mut command = suite.command(tests)?;
    if suite.has(&tests.and(&Tests::long()))? {
        command.envs(install_for_long()?);
    } else if suite.has(&tests.without(&Tests::everyday()))? {
        install(CI_PACKAGES)?;
        command.envs(witnesses_for_ci(Vec::new())?);
    }
    run(command.envs(download_debian(&suite, tests)?))
}

/// Fetches the programs from outside of Debian that the tests of CI need, and returns the
/// environment in which the tests find them and `further` ones.
fn witnesses_for_ci(mut further: Vec<PathBuf>) -> Result<Variables> {
    further.extend(proxy::rivals()?);
    further.push(tools::pebble("pebble")?);
    further.push(tools::pebble("pebble-challtestsrv")?);
    Ok(vec![
        ("PATH", tools::path_with(&further)?.into()),
        ("SHOAL_RESTIC", tools::restic()?),
        ("SHOAL_REAL_COMPOSE", clients::compose()?),
        ("SHOAL_OIDC_PROVIDER", providers::oidc_provider()?),
    ])
}

/// Installs what the long tests need, and returns the environment in which they find it.
fn install_for_long() -> Result<Variables> {
    install(&[CI_PACKAGES, LONG_PACKAGES].concat())?;
    let mut programs = proxy::judges()?;
    programs.push(tools::rclone()?);
    let mut variables = witnesses_for_ci(programs)?;
    variables.push(("SHOAL_PROMETHEUS", tools::prometheus()));
    variables.extend(tools::rabbitmq().map(|path| ("SHOAL_RABBITMQ", path)));
    variables.push(("SHOAL_PORCUPINE", tools::porcupine()?));
    variables.push(("SHOAL_KEYCLOAK", providers::keycloak()?));
    variables.push(("SHOAL_PYTHON", examples::python()?));
    variables.push(("SHOAL_DJANGO_PACKAGES", examples::django_packages()?));
    variables.push(("SHOAL_NODEJS", examples::nodejs()?));
    variables.push(("SHOAL_NEXTJS_PACKAGES", examples::nextjs_packages()?));
    Ok(variables)
}

/// Downloads the parts of Debian that `tests` boot or build on, because no test can reach a mirror.
/// Returns the environment in which they find them.
fn download_debian(suite: &Suite, tests: &Tests) -> Result<Variables> {
    let has = |word| suite.has(&tests.and(&Tests::named(&[word])));
    if has("systemd::")? {
        make_debian_root()?;
    }
    if !has("root_debian_packages_")? {
        return Ok(Vec::new());
    }
    let dir = commands::target_dir()?.join("debian-packages");
    run(Command::new("sh").arg(root().join("examples/dockerfiles/debian.sh")).arg(&dir))?;
    Ok(vec![("DEBIAN_DIR", dir)])
}

fn make_debian_root() -> Result<()> {
    run(&mut Command::new(root().join("tests/it/systemd/debian-root.sh")))
}

fn ci() -> Result<()> {
    require_root()?;
    let mut phases = Phases::new();
    let outcome = ci_phases(&mut phases);
    phases.print();
    outcome
}

fn ci_phases(phases: &mut Phases) -> Result<()> {
    phases.time("licences, format and the dashboard's build", || {
        deny::deny()?;
        run(&mut cargo(&["fmt", "--all", "--check"]))?;
        web::build_if_stale()
    })?;
    let fetch = || -> Result<_> {
        install_packages(&[CI_PACKAGES, &[VIRTUALENV_PACKAGE]].concat())?;
        make_debian_root()?;
        Ok((witnesses_for_ci(Vec::new())?, clients::install_everyday()?))
    };
    let (suite, fetched) = phases.side_by_side(
        |phases| phases.time("build", Suite::build),
        |phases| phases.time("downloads", fetch),
    );
    let (suite, (witnesses, clients)) = (suite?, fetched?);
    let tests = |phases: &mut Phases| {
        // The test scripts with today's clients run separately, because all other tests use
        // Debian's client.
        let mut scenes = suite.command(&Tests::named(&[EVERYDAY_SCENES]))?;
        scenes.envs(clients).args(["--run-ignored", "only"]);
        let scenes = phases.time("tests with current clients", || run(&mut scenes));
        let others = phases.time("tests", || run(suite.command(&Tests::of_ci())?.envs(witnesses)));
        scenes.and(others)
    };
    // Run the lints at idle priority, so that they use only the CPU time that the tests leave while
    // they wait.
    let mut lints = Command::new("chrt");
    lints.args(["--idle", "0"]).arg(example("", "debug")?.with_file_name("xtask")).arg("check");
    let (tested, checked) =
        phases.side_by_side(tests, |phases| phases.time("`cargo xtask check`", || run(&mut lints)));
    times::print_longest_tests();
    times::print_failures();
    tested.and(checked)
}

fn book() -> Result<()> {
    run(Command::new(tools::rust_program("mdbook", "0.5.2")?).arg("build").arg(root().join("docs")))
}

fn long(filters: &[&str]) -> Result<()> {
    require_root()?;
    install_packages(&[])?;
    let variables = install_for_long()?;
    let tests = Tests::long().and(&Tests::named(filters));
    let suite = Suite::build()?;
    run(suite.command_in_turn(&tests)?.envs(variables).envs(download_debian(&suite, &tests)?))
}

fn clients(filters: &[&str]) -> Result<()> {
    require_root()?;
    install_packages(&[LONG_PACKAGES, &[VIRTUALENV_PACKAGE]].concat())?;
    let installed = clients::install_all()?;
    let words = if filters.is_empty() { &["::scenes::", "docker::root_"] } else { filters };
    let (suite, tests) = (Suite::build()?, Tests::named(words));
    run(suite.command_in_turn(&tests)?.envs(installed).envs(download_debian(&suite, &tests)?))
}

fn upgrade(commit: Option<&str>) -> Result<()> {
    require_root()?;
    install_packages(&[])?;
    let suite = Suite::build()?;
    let mut variables = vec![("SHOAL_NEXT", upgrade::build_next()?)];
    let mut tests = Tests::named(&["upgrades::under_load::"]);
    match commit {
        Some(commit) => variables.push(("SHOAL_OLD", upgrade::build_commit(commit)?)),
        None => tests = tests.without(&Tests::named(&["root_an_older_cluster"])),
    }
    run(suite.command_in_turn(&tests)?.envs(variables))
}

fn soak(numbers: &[&str]) -> Result<()> {
    lasting_test("soak::root_", &["SHOAL_SOAK_MINUTES", "SHOAL_SOAK_SEED"], numbers)
}

fn rollouts(numbers: &[&str]) -> Result<()> {
    lasting_test("soak::rollouts::", &["SHOAL_ROLLOUT_ROUNDS", "SHOAL_ROLLOUT_SEED"], numbers)
}

fn endurance(numbers: &[&str]) -> Result<()> {
    let variables = ["SHOAL_ENDURANCE_MINUTES", "SHOAL_ENDURANCE_RELEASES"];
    lasting_test("endurance::root_hours_", &variables, numbers)
}

/// Runs a long test, passing its duration and other numbers in these environment variables.
fn lasting_test(name: &str, variables: &[&str], numbers: &[&str]) -> Result<()> {
    if let Some(bad) = numbers.iter().find(|number| number.parse::<u64>().is_err()) {
        bail!("`{bad}` is not a whole number: run `cargo xtask` to see the usage");
    }
    require_root()?;
    install_packages(&[])?;
    let mut command = Suite::build()?.command_in_turn(&Tests::named(&[name]))?;
    run(command.envs(variables.iter().zip(numbers)))
}

fn fast(filters: &[&str]) -> Result<()> {
    let mut command = suite::nextest("run")?;
    // These tests use only loopback, so they also run where no network namespace can be created.
    command.env("SHOAL_UNSEALED", "1");
    for name in FAST {
        command.args(["--package", name]);
    }
    run(command.args(["--filterset", "not test(/(^|::)root_/)"]).args(filters))
}

fn check() -> Result<()> {
    check_without_compiler()?;
    check_with_compiler()
}

fn check_with_compiler() -> Result<()> {
    let lints = ["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"];
    run(&mut cargo(&lints))?;
    let mut doc = cargo(&["doc", "--workspace", "--no-deps", "--document-private-items"]);
    // rustdoc needs every crate checked. With the variables that `cargo clippy` sets, cargo reuses
    // the results of the clippy run above. Naming an example gives the dependencies the same
    // features as in that run.
    doc.args(["--lib", "--bins", "--example", "shim"]);
    let sysroot = commands::output(Command::new("rustc").args(["--print", "sysroot"]))?;
    doc.env("RUSTC_WORKSPACE_WRAPPER", Path::new(sysroot.trim()).join("bin/clippy-driver"));
    doc.env("CLIPPY_ARGS", "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__");
    run(doc.env("RUSTDOCFLAGS", "-D warnings"))
}

fn check_without_compiler() -> Result<()> {
    run(&mut cargo(&["fmt", "--all", "--check"]))?;
    book()?;
    prose()?;
    workflows()?;
    shell_scripts()?;
    web::check()?;
    let mut machete = Command::new(tools::rust_program("cargo-machete", "0.9.1")?);
    // `CARGO` is removed, because with it cargo-machete expects the arguments that cargo gives to a
    // subcommand.
    run(machete.env_remove("CARGO").current_dir(root()))
}

/// Checks the book and the comments of the code with Vale, for words that have a standard term.
fn prose() -> Result<()> {
    let program = match tools::from_conda_forge("vale", "3.13.1", "vale") {
        Some(program) => program,
        None => tools::go_program("vale", "github.com/errata-ai/vale/v3/cmd/vale@v3.13.1")?,
    };
    // Vale is given files, because it would follow the symbolic links below `target`, even if it
    // is told to ignore that directory.
    let mut find = find_sources();
    find.args(["(", "-name", "*.md", "-o", "-name", "*.rs", ")", "-exec"]).arg(program);
    run(find.args(["--no-global", "--output=line", "{}", "+"]))
}

/// Starts a `find` command for the repository that skips build output and installed packages.
fn find_sources() -> Command {
    let mut find = Command::new("find");
    find.args([".", "(", "-name", "target", "-o", "-name", "node_modules", ")", "-prune", "-o"]);
    find.current_dir(root());
    find
}

/// Checks every shell script with shellcheck: conda-forge's if it can be had, and otherwise
/// Debian's.
fn shell_scripts() -> Result<()> {
    let program = match tools::from_conda_forge("shellcheck", "0.11.0", "shellcheck") {
        Some(program) => program,
        None => install(&[("shellcheck", "shellcheck")]).map(|()| "shellcheck".into())?,
    };
    let mut find = find_sources();
    find.args(["(", "-name", "*.sh", "-o", "-path", "./.ci/*", "-o"]);
    find.args(["-path", "./packaging/debian/p*", ")", "-exec"]).arg(program).args(["{}", "+"]);
    run(&mut find)
}

/// Checks the workflows for GitHub with actionlint, and the examples against the inputs and outputs
/// of our action.
fn workflows() -> Result<()> {
    const VERSION: &str = "1.7.12";
    let mut lint = match tools::from_conda_forge("actionlint", VERSION, "actionlint") {
        Some(program) => Command::new(program),
        None if is_installed("go") => {
            let mut go = Command::new("go");
            go.arg("run").arg(format!("github.com/rhysd/actionlint/cmd/actionlint@v{VERSION}"));
            go
        }
        None => {
            println!("\nthe workflows were NOT checked: actionlint needs micromamba or Go");
            return Ok(());
        }
    };
    for entry in std::fs::read_dir(root().join(".github/workflows"))? {
        lint.arg(entry?.path());
    }
    std::fs::create_dir_all(root().join("target/workflows"))?;
    for name in ["github-production.yml", "github-preview.yml"] {
        let example = std::fs::read_to_string(root().join("examples/ci").join(name))?;
        // Rewrite references to our action as a local path, because actionlint reads an action's
        // description only if it is in this repository.
        let local = |line: &str| match line.split_once("OWNER/shoal/action@") {
            Some((start, _)) => format!("{start}./action\n"),
            None => format!("{line}\n"),
        };
        let copy = root().join("target/workflows").join(name);
        std::fs::write(&copy, example.lines().map(local).collect::<String>())?;
        lint.arg(copy);
    }
    run(lint.current_dir(root()))
}

fn bench(name: &str, further: &[&str]) -> Result<()> {
    let package = match name {
        "scheduler" => "shoal-scheduler",
        "raft" => "shoal-raft",
        "runtime" => "shoal-runtime",
        "image" => "shoal-image",
        "beside" | "cluster" | "failover" | "busy" | "run" | "dockerfile" | "images" | "agents"
        | "spread" | "overlay" | "netstate" | "stack" | "updates" | "lookups" | "idle"
        | "access" | "creates" | "growth" | "floating" | "release" | "drain" | "quorum" => {
            return run(report::measurer()?.arg(name).args(further));
        }
        other => bail!("there is no benchmark `{other}`\n{USAGE}"),
    };
    let mut command = cargo(&["bench", "--profile", "dist", "--package", package]);
    if !further.is_empty() {
        command.arg("--").args(further);
    }
    run(&mut command)
}

/// Runs `benches/NAME.sh` with the `dist` profile.
fn bench_script(
    name: &str,
    packages: &[(&str, &str)],
    rivals: &[PathBuf],
    args: &[&str],
) -> Result<()> {
    require_root()?;
    install_packages(packages)?;
    run(&mut cargo(&["build", "--profile", "dist", "--package", "shoal-cli", "--bin", "shoal"]))?;
    let shoal = example("", "dist")?.with_file_name("shoal");
    let mut script = sealed(root().join(format!("benches/{name}.sh")));
    run(script.arg(shoal).args(args).env("PATH", tools::path_with(rivals)?))
}

fn bench_wordpress(rounds: &[&str]) -> Result<()> {
    let own = [("docker.io", "dockerd"), ("nginx", "nginx"), ("wrk", "wrk")];
    let rivals = [proxy::rivals()?, vec![clients::compose()?]].concat();
    bench_script("wordpress", &[LONG_PACKAGES, &own].concat(), &rivals, rounds)
}

/// Runs the cases that `words` name, or all: those of this machine's architecture first.
fn guest(words: &[&str]) -> Result<()> {
    require_root()?;
    if words.is_empty() {
        native_guest(words)?;
        return arm::build_and_run(&arm::CASES.map(|(name, _)| name));
    }
    let (on_arm, others): (Vec<&str>, Vec<&str>) =
        words.iter().copied().partition(|word| arm::is_case(word));
    if !others.is_empty() {
        native_guest(&others)?;
    }
    arm::build_and_run(&on_arm)
}

/// Builds the product and the program that makes the guest, and runs that.
fn native_guest(further: &[&str]) -> Result<()> {
    install_packages(GUEST_PACKAGES)?;
    let mut build = cargo(&["build", "--workspace", "--bin", "shoal", "--example", "guest"]);
    run(&mut build)?;
    let guest = example("guest", "debug")?;
    let others: Vec<_> = further.iter().filter(|word| !reboot::is_case(word)).collect();
    if further.is_empty() || !others.is_empty() {
        run(without_package(&mut Command::new(&guest)).args(&others))?;
    }
    if further.contains(&"--list") {
        for (name, about) in
            reboot::CASES.map(|case| (case.name, case.about)).into_iter().chain(arm::CASES)
        {
            println!("{name:<12} {about}");
        }
    } else {
        for case in
            reboot::CASES.iter().filter(|it| further.is_empty() || further.contains(&it.name))
        {
            reboot::run_case(case.name, &guest.with_file_name("../shoal"))?;
        }
    }
    Ok(())
}
