//! The table of `docker top`: the options and columns of procps' `ps`, applied to a container's processes.
//!
//! No program is started. An option that is not known here is refused by name.

mod columns;
mod options;

pub(crate) use columns::Host;
pub(crate) use options::Options;

use columns::Cell;
use shoal_engine::Process;
use std::collections::{BTreeMap, BTreeSet};

/// Deepest level of a tree that is drawn.
const INDENT_LEVELS_MAX: usize = 64;
/// In a table with both, these columns are filled only for threads, or only for processes.
const OF_THREADS: &str = "LWP SPID TID S STAT PSR PRI NI CLS WCHAN";
const OF_PROCESSES: &str = "PID TGID PPID PGID SID TPGID TTY TT NLWP VSZ SZ RSS %MEM CMD COMMAND";

/// One row of cells for each selected process.
pub(crate) fn rows(
    options: &Options,
    mut processes: Vec<Process>,
    host: &Host,
) -> Vec<Vec<String>> {
    processes.retain(|process| {
        let mut wanted = options.selection.iter();
        let by_default = match options.followers {
            true => process.session != process.pid,
            false => options.selection.is_empty(),
        };
        let is_selected =
            by_default || wanted.any(|(column, value)| (column.cell)(process, host).text == *value);
        is_selected != options.negated && (!options.only_running || process.state == "R")
    });
    for process in &mut processes {
        if options.cumulative {
            process.cpu_time += process.children_cpu_time;
        }
        if options.environment && !process.environment.is_empty() {
            process.command_line = format!("{} {}", process.command_line, process.environment);
        }
    }
    for (column, descending) in options.order.iter().rev() {
        processes.sort_by(|a, b| {
            let order = Cell::cmp(&(column.cell)(a, host), &(column.cell)(b, host));
            if *descending { order.reverse() } else { order }
        });
    }
    let placed = match options.tree && !options.mixed {
        true => as_tree(&processes),
        false => processes.iter().map(|process| (process, 0)).collect(),
    };
    let row = |process: &Process, depth: usize, left_out: &str| -> Vec<String> {
        let cells = options.columns.iter().map(|(column, _)| {
            if left_out.split(' ').any(|title| title == column.title) {
                return "-".to_owned();
            }
            // A container must not send escape sequences to the operator's terminal.
            let text = (column.cell)(process, host).text.replace(['\n', '\t'], " ");
            let text = text.replace(char::is_control, "?");
            match depth.checked_sub(1).filter(|_| matches!(column.title, "CMD" | "COMMAND")) {
                Some(above) => format!("{}\\_ {text}", "    ".repeat(above.min(INDENT_LEVELS_MAX))),
                None => text,
            }
        });
        cells.collect()
    };
    if !options.mixed {
        return placed.into_iter().map(|(process, depth)| row(process, depth, "")).collect();
    }
    let mut threads = BTreeMap::<i64, Vec<&Process>>::new();
    for thread in &processes {
        threads.entry(thread.pid).or_default().push(thread);
    }
    let mut table = Vec::new();
    for own in processes.iter().filter_map(|first| threads.remove(&first.pid)) {
        let cpu_time = own.iter().map(|thread| thread.cpu_time).sum();
        table.push(row(&Process { cpu_time, ..own[0].clone() }, 0, OF_THREADS));
        table.extend(own.into_iter().map(|thread| row(thread, 0, OF_PROCESSES)));
    }
    table
}

/// Children after their parents, each with its depth.
fn as_tree(processes: &[Process]) -> Vec<(&Process, usize)> {
    let known: BTreeSet<i64> = processes.iter().map(|process| process.pid).collect();
    let (mut children, mut stack) = (BTreeMap::<i64, Vec<&Process>>::new(), Vec::new());
    for process in processes.iter().rev() {
        match known.contains(&process.parent) {
            true => children.entry(process.parent).or_default().push(process),
            false => stack.push((process, 0)),
        }
    }
    let mut placed = Vec::new();
    while let Some((process, depth)) = stack.pop() {
        placed.push((process, depth));
        let below = children.remove(&process.pid).unwrap_or_default();
        stack.extend(below.into_iter().map(|child| (child, depth + 1)));
    }
    placed
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::Timestamp;
    use std::time::Duration;

    #[test]
    fn options_choose_columns_rows_and_order() {
        check("-p 7", "PID|TTY|TIME|CMD; 7|?|00:01:05|sh");
        check("-fp7", "UID|PID|PPID|C|STIME|TTY|TIME|CMD; root|7|1|10|00:00|?|00:01:05|sh -c ?[m");
        check(
            "u -U 33",
            "USER|PID|%CPU|%MEM|VSZ|RSS|TTY|STAT|START|TIME|COMMAND; 33|10|10.8|1.0|0|10|?|S|00:00|1:05|sh -c ?[m",
        );
        check("-eopid,user", "PID|USER; 7|root; 10|33");
        check(
            "ax -o pid,etime:20 -o comm=NAME --sort=-rss",
            "PID|ELAPSED|NAME; 10|10:00|sh; 7|10:00|sh",
        );
        check("axfo pid,comm k -pid", "PID|COMMAND; 7|sh; 10|\\_ sh");
        assert_eq!(table("-aux"), table("aux"));
    }

    #[test]
    fn modifiers_give_the_titles_of_procps() {
        for (args, titles) in [
            ("v", "PID TTY STAT TIME MAJFL TRS DRS RSS %MEM COMMAND"),
            ("s", "UID PID PENDING BLOCKED IGNORED CAUGHT STAT TTY TIME COMMAND"),
            ("Z --cols 80", "LABEL PID TTY STAT TIME COMMAND"),
            ("-fM", "LABEL UID PID PPID C STIME TTY TIME CMD"),
            ("-ly", "S UID PID PPID C PRI NI RSS SZ WCHAN TTY TIME CMD"),
            ("-lj", "F S UID PID PPID PGID SID C PRI NI ADDR SZ WCHAN TTY TIME CMD"),
            ("-lc", "F S UID PID PPID CLS PRI ADDR SZ WCHAN TTY TIME CMD"),
            ("-c", "PID CLS PRI TTY TIME CMD"),
            ("X", "PID STACKP ESP EIP TMOUT ALARM STAT TTY TIME COMMAND"),
            ("-P", "PID PSR TTY TIME CMD"),
            ("-fP", "UID PID PPID PSR C STIME TTY TIME CMD"),
        ] {
            assert_eq!(Options::parse(args).unwrap().titles().join(" "), titles, "{args}");
        }
    }

    #[test]
    fn modifiers_change_rows_and_cells() {
        check("-N 7 -o pid", "PID; 10");
        check("-d -o pid", "PID; 10");
        check("r -o pid", "PID");
        check("T -o pid", "PID; 7; 10");
        check("T -N -o pid", "PID");
        check("h 7 -o pid,esp,wchan", "||; 7|0000000000000000|-");
        check("-m -p 7", "PID|TTY|TIME|CMD; 7|?|00:01:05|sh; -|-|00:01:05|-");
        check("enS 7 -o pid,user,times,args", "PID|USER|TIME|COMMAND; 7|0|70|sh -c ?[m A=b");
        check(
            "7 -o pid,suid,supgid,netns,label,cls",
            "PID|SUID|SUPGID|NETNS|LABEL|CLS; 7|3|5,6|42|-|TS",
        );
    }

    #[test]
    fn facts_are_read_only_if_they_are_shown_or_sorted_by() {
        let reads = |args: &str| Options::parse(args).unwrap().extras().facts;
        assert!(!["-ef", "aux"].into_iter().any(reads));
        assert!(["-l", "Z", "-o pid,netns=N", "--sort oom"].into_iter().all(reads));
    }

    #[test]
    fn what_is_not_understood_is_named() {
        for (args, text) in [
            ("-o pid,colour", "`colour`"),
            ("-Y", "`-Y`"),
            ("-o", "needs a value"),
            ("-o user", "Couldn't find PID field"),
            ("-o uid=PID", "Couldn't find PID field"),
        ] {
            assert!(table(args).contains(text), "{args}: {}", table(args));
        }
    }

    fn check(args: &str, expected: &str) {
        assert_eq!(table(args), expected, "{args}");
    }

    fn table(args: &str) -> String {
        let process = |pid, parent, uid| Process {
            pid,
            parent,
            uid,
            real_uid: uid,
            session: 7,
            environment: "A=b".to_owned(),
            children_cpu_time: Duration::from_secs(5),
            status: "Uid:\t1\t2\t3\t4\nGroups:\t5 6 \n".to_owned(),
            facts: [("ns/net".to_owned(), "net:[42]".to_owned())].into(),
            foreground: -1,
            resident_kib: pid,
            state: "S".to_owned(),
            cpu_time: Duration::from_secs(65),
            name: "sh".to_owned(),
            command_line: "sh -c \x1b[m".to_owned(),
            ..Process::default()
        };
        let host = Host {
            now: Timestamp::from_seconds(600),
            zone_offset_s: 0,
            memory_bytes: 1000 << 10,
            passwd: "root:x:0:0".to_owned(),
            group: String::new(),
        };
        let options = match Options::parse(args) {
            Ok(options) => options,
            Err(reason) => return reason,
        };
        let rows = rows(&options, vec![process(7, 1, 0), process(10, 7, 33)], &host);
        let lines = [options.titles()].into_iter().chain(rows).map(|row| row.join("|"));
        lines.collect::<Vec<_>>().join("; ")
    }
}
