//! RUN: an ordinary container on the stage's layers. Its writes become the next layer.

use crate::confine::create_container;
use crate::error::{BuildError, Result, invalid};
use crate::job::{Job, Miss};
use crate::key::{RunInputs, StepInputs};
use crate::mount_spec::MountSpec;
use crate::mounts::{Mount, MountKind, Mounted};
use crate::options::{KeepContainers, StepEvent};
use crate::plan::proxy_variables;
use crate::stage::Stage;
use crate::workspace::remove_container;
use shoal_dockerfile::{Instruction, Scope};
use shoal_engine::{AttachOptions, ContainerConfig, EngineError, NetworkMode, WaitCondition};
use shoal_image::Role;
use shoal_image::machine_platform;
use shoal_model::ContainerId;
use shoal_model::primitives::error::chain;
use shoal_model::task::priority::Shortage;

/// The maximum number of trailing output bytes that the error for a failed command includes.
const TAIL_BYTES_MAX: usize = 2048;
const TAIL_LINES_MAX: usize = 10;
/// The default host name of a RUN step. It is fixed because programs write it into their results,
/// which must be reproducible.
const HOSTNAME: &str = "buildkitsandbox";
/// Where a here-document with its own interpreter is mounted.
const SCRIPT_PATH: &str = "/.shoal-script";

pub(crate) async fn run(
    job: &Job<'_>,
    stage: &mut Stage,
    instruction: &Instruction,
    scope: &Scope,
) -> Result<()> {
    let (mut mounts, mut contents, mut lent_env) = (Vec::<Mount>::new(), Vec::new(), Vec::new());
    for text in instruction.flag_values("mount") {
        let spec = MountSpec::parse(text, scope)?;
        let Some((mount, content)) = Mount::resolve(job, stage, spec, &mut lent_env).await? else {
            continue;
        };
        // An earlier mount on the same target is dropped, because this one would hide it.
        scope.budget.spend(mounts.len())?;
        mounts.retain(|earlier| earlier.target != mount.target);
        contents.push((mount.target.clone(), content));
        mounts.push(mount);
    }
    let command = command(stage, instruction, &mut mounts);
    let mut config = container_config(job, stage, instruction, scope)?;
    let key = job.key(
        stage,
        &StepInputs::Run(RunInputs {
            below: stage.top().cloned(),
            command: &command,
            script: &instruction.script(),
            flags: &instruction.flags,
            variables: &scope.variables,
            user: &config.user,
            hostname: &config.hostname,
            working_dir: &config.working_dir,
            mounts: &contents,
            has_no_network: config.host.network_mode == NetworkMode::None,
            has_host_network: config.host.network_mode == NetworkMode::Host,
            added_hosts: config
                .host
                .extra_hosts
                .iter()
                .filter_map(|host| host.split(':').next())
                .collect(),
        }),
    );
    let text = format!("RUN {}", command.join(" "));
    // The image's history keeps this text, with the shell in front, so it counts against the
    // budget.
    scope.budget.keep(text.len())?;
    let Some(miss) = job.reuse(stage, &text, key).await? else { return Ok(()) };
    config.cmd = Some(command);
    for variable in lent_env {
        let start = variable.split_inclusive('=').next().unwrap_or_default();
        config.env.retain(|own| !own.starts_with(start));
        config.env.push(variable);
    }
    // The base image's entrypoint, volumes and health check must not apply, so the step runs on an
    // image with the same layers and without those settings.
    if stage.files.id == stage.base.id {
        stage.files =
            job.create(stage.base.machine(), &stage.base.layers, None, Role::Step).await?;
    }
    config.image = stage.files.id.to_string();
    let mounted = Mounted::prepare(job, stage, mounts, &mut config.host).await?;
    let _permit = job.unless_cancelled(job.containers.acquire()).await?;
    let note = job.workspace.container_note().await?;
    let name = note.0.file_name().map(|name| name.display().to_string());
    let id = create_container(job.engine, &job.options, name, config).await?;
    let outcome = execute(job, stage, id, miss).await;
    let keep = match &outcome {
        Ok(()) => job.options.keep == KeepContainers::All,
        Err(err) => job.options.keep != KeepContainers::None && err.exit_code().is_some(),
    };
    if !keep && let Err(err) = remove_container(job.engine, &id.to_string()).await {
        // The container's marker is left on disk, so that the daemon removes the container at its
        // next start.
        std::mem::forget(note);
        return outcome.and(Err(err));
    }
    for key in mounted.caches.keys() {
        job.cache.measure_mount(key).await?;
    }
    outcome?;
    if keep { Ok(()) } else { job.emit(stage.step, StepEvent::Removed(id)).await }
}

/// Returns the command for a RUN. If the instruction consists only of a here-document, that
/// document is the script.
fn command(stage: &Stage, instruction: &Instruction, mounts: &mut Vec<Mount>) -> Vec<String> {
    let line = instruction.args.concat().replace(['-', '"', '\'', ' '], "");
    let script = match instruction.heredocs.as_slice() {
        [only] if line.strip_prefix("<<") == Some(&only.name.replace(['-', ' '], "")) => {
            only.content.clone()
        }
        [] if instruction.args.is_empty() => String::new(),
        _ => return stage.settings.command(instruction),
    };
    if !script.starts_with("#!") {
        return stage.settings.in_shell(script);
    }
    mounts.push(Mount {
        kind: MountKind::Script(script),
        target: SCRIPT_PATH.to_owned(),
        writable: false,
        owner: (0, 0),
        mode: 0o755,
    });
    vec![SCRIPT_PATH.to_owned()]
}

/// Returns the container configuration for a RUN. A Dockerfile may drop privileges, but never gain
/// more than the client has granted.
fn container_config(
    job: &Job<'_>,
    stage: &Stage,
    instruction: &Instruction,
    scope: &Scope,
) -> Result<ContainerConfig> {
    let mut host = job.options.host.clone();
    match instruction.flag("network") {
        None | Some("default") => {}
        Some("none") => host.network_mode = NetworkMode::None,
        Some("host")
            if host.network_mode == NetworkMode::Host || job.options.allow_host_network =>
        {
            host.network_mode = NetworkMode::Host;
        }
        Some("host") => {
            return Err(invalid(
                "network.host is not allowed: build with `--allow network.host` or `--network host`",
            ));
        }
        Some(other) => {
            return Err(invalid(format!(
                "invalid network mode `{other}`: use default, none or host"
            )));
        }
    }
    match instruction.flag("security") {
        None | Some("sandbox") => {}
        Some("insecure") if job.options.allow_insecure => host.privileged = true,
        Some("insecure") => {
            return Err(invalid(
                "security.insecure is not allowed: build with `--allow security.insecure`",
            ));
        }
        Some(other) => {
            return Err(invalid(format!(
                "invalid security mode `{other}`: use sandbox or insecure"
            )));
        }
    }
    // The log driver is always `json-file`, because the daemon's default driver may send the output
    // to another machine.
    "json-file".clone_into(&mut host.log.driver);
    let mut variables = proxy_variables(&job.options);
    variables.extend(scope.variables.clone());
    let hostname = match host.network_mode {
        // The step has the host name of the container whose network it joins.
        NetworkMode::Container(_) => "",
        _ => job.options.args.get("BUILDKIT_SANDBOX_HOSTNAME").map_or(HOSTNAME, String::as_str),
    };
    Ok(ContainerConfig {
        env: variables.iter().map(|(name, value)| format!("{name}={value}")).collect(),
        hostname: hostname.to_owned(),
        user: stage.settings.text("User").to_owned(),
        working_dir: stage.settings.absolute(""),
        host,
        ..ContainerConfig::default()
    })
}

async fn execute(job: &Job<'_>, stage: &mut Stage, id: ContainerId, miss: Miss) -> Result<()> {
    follow(job, stage, id).await?;
    let info = job.engine.inspect(&id.to_string()).await?;
    let changes = job.engine.changes_of(&info, &stage.files).await?;
    job.record(stage, miss, Some(changes)).await
}

/// Starts a container and forwards its output. Fails unless the container exits with code 0.
pub(crate) async fn follow(job: &Job<'_>, stage: &Stage, id: ContainerId) -> Result<()> {
    let engine = job.engine;
    let name = id.to_string();
    job.emit(stage.step, StepEvent::Running(id)).await?;
    let streams =
        AttachOptions { stdout: true, stderr: true, stream: true, ..AttachOptions::default() };
    let mut output = engine.attach(&name, streams).await?.output;
    let end = engine.wait_begin(&name, WaitCondition::NextExit).await?;
    if let Err(err) = engine.start_container(&name).await {
        let platform = stage.base.platform();
        let reason = chain(&err);
        let has_wrong_format =
            matches!(err, EngineError::Start { errno: Some(nix::libc::ENOEXEC), .. });
        if machine_platform().admits(&platform) || !has_wrong_format {
            return Err(err.into());
        }
        return Err(invalid(format!(
            "{reason}; this machine can't run programs for {platform}: build with `shoal` in a cluster that has \
             such a node, register an emulator with binfmt_misc \
             (Debian: qemu-user-static), or cross-compile in a stage `FROM --platform=$BUILDPLATFORM`"
        )));
    }
    let mut tail = Vec::new();
    let step = async {
        while let Some(chunk) = job.unless_cancelled(output.next()).await?.transpose()? {
            tail.extend_from_slice(&chunk.bytes);
            tail.drain(..tail.len().saturating_sub(TAIL_BYTES_MAX));
            job.emit(stage.step, StepEvent::Output(chunk)).await?;
        }
        job.unless_cancelled(end).await
    };
    let code = job.peak.during(engine, id, step).await?.exit_code;
    let info = engine.inspect(&name).await?;
    if info.state.memory_kill.is_some_and(|kill| kill.shortage == Shortage::Server) {
        // The step was killed before it reached its peak memory usage, so it needs more than this
        // node can provide. The node's available memory is therefore recorded as a lower bound.
        job.peak.raise(engine.node_group().memory().available_bytes);
    }
    let kill = info.state.memory_kill.map(|kill| kill_note(kill.shortage));
    if code != 0 {
        let tail = String::from_utf8_lossy(&tail);
        let lines = tail.lines().skip(tail.lines().count().saturating_sub(TAIL_LINES_MAX));
        let command = info.config.cmd.as_deref().unwrap_or_default().join(" ");
        let mut output: String =
            lines.chain(info.state.error.lines()).flat_map(|line| ["\n  | ", line]).collect();
        output.extend(kill.map(|note| format!("\n{note}")));
        return Err(BuildError::Command { command, code, output });
    }
    // An OOM kill fails the step even if the exit code is 0. A shell's `wait` can hide that a
    // worker process was killed, and a partial result must not be cached or run.
    kill.map_or(Ok(()), |note| Err(invalid(note)))
}

fn kill_note(shortage: Shortage) -> String {
    let way_out = match shortage {
        Shortage::Limit | Shortage::Unknown => "raise `--memory`, or run fewer jobs at once",
        Shortage::Server => {
            "builds get only the memory that running containers don't use; run fewer jobs at \
             once, give the server swap or more memory, or build on another machine"
        }
    };
    let why = shortage.clause();
    format!("a process of this step ran out of memory and was killed, because {why}: {way_out}")
}
