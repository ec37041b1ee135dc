//! Describes a run as steps that a person can repeat on a playground.

use crate::configuration::Configuration;
use crate::container::{self, CRASH_S, JOB_S, REQUEST_S, START_S};
use crate::disturbances::SLOW_HEARTBEAT_S;
use crate::step::{Fault, Operation, Recovery, Step, SystemStep};
use crate::worker::Daemon;
use crate::world::World;
use shoal_guarantees::{Guarantee, Mode, Phase, Process, StopCause};
use shoal_model::{ServiceMode, Task};
use std::fmt::Write as _;

/// The commands that set the configuration up, each step with its effects, and the violation.
pub(crate) fn narrate(
    configuration: Configuration,
    steps: &[Step],
    guarantee: Guarantee,
) -> String {
    let mut text = preamble(configuration);
    let mut world = World::new(configuration);
    let begin = world.second;
    let mut line = |second: u64, mark: char, what: &str| {
        writeln!(text, "  {:>3} s {mark} {what}", second - begin).expect("a string takes any text");
    };
    for process in world.observation().processes {
        line(begin, ' ', &format!("{} serves", program(&process)));
    }
    let mut violation = None;
    for step in steps {
        world.plan();
        let before = world.clone();
        violation = world.take(*step).into_iter().find(|it| it.guarantee == guarantee);
        let changes = changes(&before, &world).join("; ");
        match step {
            Step::System(step) => match (system_step(*step), changes.is_empty()) {
                (None, true) => {}
                (None, false) => line(world.second, ' ', &changes),
                (Some(what), true) => line(world.second, ' ', &what),
                (Some(what), false) => line(world.second, ' ', &format!("{what}: {changes}")),
            },
            Step::Operation(it) => line(world.second, '$', &operation(&before, *it)),
            Step::Fault(it) => line(world.second, '$', &fault(*it)),
            Step::Recovery(it) => line(world.second, '$', &recovery(&before, *it)),
        }
        if !matches!(step, Step::System(_)) && !changes.is_empty() {
            line(world.second, ' ', &changes);
        }
    }
    world.plan();
    let lasting = || world.settled().into_iter().find(|it| it.guarantee == guarantee);
    let outcome = violation.map(|it| it.to_string());
    let outcome = outcome.or_else(|| lasting().map(|it| format!("{it}, and that never changes")));
    line(world.second, '!', &outcome.unwrap_or_else(|| format!("{guarantee} is kept")));
    text
}

fn preamble(configuration: Configuration) -> String {
    let (workers, flags) = (configuration.workers, configuration.flags());
    let programs = match configuration.mode {
        Mode::Job => format!("The program exits with 0 after {JOB_S} s."),
        Mode::Replicated(_) | Mode::Global => format!(
            "Each program ignores SIGTERM. `good` listens after {START_S} s, `crashing` also exits \
             after {CRASH_S} s,\n  # and `unready` never listens. A client keeps requests of \
             {REQUEST_S} s open."
        ),
    };
    format!(
        "  # {programs}\n  shoal playground up --managers 1 --workers {workers}\n  shoal svc create \
         --name web --constraint node.role==worker {flags} good:1\n"
    )
}

fn system_step(step: SystemStep) -> Option<String> {
    Some(match step {
        SystemStep::Commit(it) => format!("{it:?}").to_lowercase(),
        SystemStep::JudgeNodes => "watchdog".to_owned(),

        SystemStep::Connect(index) => format!("{} calls the leader", worker(index)),
        SystemStep::Deliver(index) => format!("{} gets assignments", worker(index)),
        SystemStep::Report(index) => format!("{} reports", worker(index)),
        SystemStep::Wait => return None,
    })
}

fn operation(before: &World, operation: Operation) -> String {
    let replicas = match before.service().spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::Global => 0,
    };
    match operation {
        Operation::Update(behavior) => {
            let image = container::image(before.next_version(behavior));
            format!("shoal svc update --detach --image {image} web")
        }
        Operation::ScaleUp => format!("shoal svc scale --detach web={}", replicas + 1),
        Operation::ScaleDown => format!("shoal svc scale --detach web={}", replicas - 1),
        Operation::Pause => "shoal svc rollout pause web".to_owned(),
        Operation::Rollback => "shoal svc rollback --detach web".to_owned(),
        Operation::Drain(index) => format!("shoal node drain --detach --force {}", worker(index)),
        Operation::RemoveNode(index) => format!("shoal node rm --force {}", worker(index)),
        Operation::SlowHeartbeats => {
            format!("shoal swarm update --dispatcher-heartbeat {SLOW_HEARTBEAT_S}s")
        }
    }
}

fn fault(fault: Fault) -> String {
    match fault {
        Fault::ChangeLeader => {
            "shoal playground kill manager1; shoal playground start manager1".to_owned()
        }
        Fault::LoseLeader => "shoal playground kill manager1".to_owned(),
        Fault::DelayReport(index) => format!("# the next report of {} is delayed", worker(index)),
        Fault::DelayPlan => "# the orchestrator decides, and its entry is delayed".to_owned(),
        Fault::Cut(index) => format!("shoal playground cut {}", worker(index)),
        Fault::BreakMesh(index) => format!("# drop UDP port 4789 on {}", worker(index)),
        Fault::PowerOff(index) => format!("shoal playground kill {}", worker(index)),
        Fault::KillDaemon(index) => format!("# send SIGKILL to the daemon of {}", worker(index)),
        Fault::StopDaemon(index) => format!("# send SIGTERM to the daemon of {}", worker(index)),
    }
}

fn recovery(before: &World, recovery: Recovery) -> String {
    match recovery {
        Recovery::Elect => "shoal playground start manager1".to_owned(),
        Recovery::DeliverReport(index) => {
            format!("# the delayed report of {} arrives", worker(index))
        }
        Recovery::RepairMesh(index) => format!("# allow UDP port 4789 on {}", worker(index)),
        Recovery::Heal(index) => format!("shoal playground heal {}", worker(index)),
        Recovery::StartDaemon(index) if before.workers[index].daemon == Daemon::Off => {
            format!("shoal playground start {}", worker(index))
        }
        Recovery::StartDaemon(index) => format!("# start the daemon of {}", worker(index)),
    }
}

/// What a step has changed in the store, and among the programs.
fn changes(before: &World, after: &World) -> Vec<String> {
    let mut changes = Vec::new();
    for (index, node) in after.workers.iter().enumerate() {
        let [old, new] = [before, after].map(|it| it.store.node(node.id).map(|it| it.status.state));
        changes.extend(
            new.filter(|_| old != new).map(|it| format!("{} is {}", worker(index), it.as_str())),
        );
    }
    let [old, new] =
        [before, after].map(|it| it.service().update_status.as_ref().map(|it| it.state));
    changes.extend(
        new.filter(|_| old != new).map(|state| format!("the update is `{}`", state.as_str())),
    );
    for task in after.store.tasks() {
        let name = task_name(task);
        match before.store.task(task.id) {
            None => changes.push(format!("{name} is made, wanted {}", task.desired)),
            Some(old) if old.desired != task.desired => {
                changes.push(format!("{name} is wanted {}", task.desired))
            }
            Some(old)
                if (old.status.state, old.status.ready)
                    != (task.status.state, task.status.ready) =>
            {
                let ready = if task.status.ready { " and ready" } else { "" };
                changes.push(format!("{name} is {}{ready}", task.status.state));
            }
            Some(_) => {}
        }
    }
    let [old, new] = [before, after].map(|it| it.observation().processes);
    let gone = old.iter().filter(|old| !new.iter().any(|new| new.task == old.task));
    changes.extend(gone.map(|process| format!("{} exits", program(process))));
    for process in
        new.iter().filter(|new| !old.iter().any(|it| (it.task, it.phase) == (new.task, new.phase)))
    {
        let what = match process.phase {
            Phase::Starting => "starts",
            Phase::Serving => "serves",
            Phase::Stopping(StopCause::Requested) => "gets SIGTERM",
            Phase::Stopping(StopCause::Other) => "gets SIGTERM from its own node",
        };
        changes.push(format!("{} {what}", program(process)));
    }
    changes
}

fn task_name(task: &Task) -> String {
    let node = task.node_id.map(|id| format!(" on worker{}", id.bits()));
    let slot = if task.slot == 0 { String::new() } else { format!(".{}", task.slot) };
    format!("web{slot} ({}){}", task.spec.container.image, node.unwrap_or_default())
}

fn program(process: &Process) -> String {
    format!("{} on worker{}", container::image(process.version), process.node)
}

fn worker(index: usize) -> String {
    format!("worker{}", index + 1)
}
