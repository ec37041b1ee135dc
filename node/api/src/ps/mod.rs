//! The table of `docker top`: the common options and columns of procps' `ps`, applied to a
//! container's processes.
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

/// One row of cells for each selected process.
pub(crate) fn rows(
    options: &Options,
    mut processes: Vec<Process>,
    host: &Host,
) -> Vec<Vec<String>> {
    processes.retain(|process| {
        let mut wanted = options.selection.iter();
        options.selection.is_empty()
            || wanted.any(|(column, value)| (column.cell)(process, host).text == *value)
    });
    for (column, descending) in options.order.iter().rev() {
        processes.sort_by(|a, b| {
            let order = Cell::cmp(&(column.cell)(a, host), &(column.cell)(b, host));
            if *descending { order.reverse() } else { order }
        });
    }
    let placed = if options.tree {
        as_tree(&processes)
    } else {
        processes.iter().map(|process| (process, 0)).collect()
    };
    let row = |(process, depth): (&Process, usize)| -> Vec<String> {
        let cells = options.columns.iter().map(|(column, _)| {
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
    placed.into_iter().map(row).collect()
}

/// Orders the processes so that children follow their parents, and returns each with its depth in
/// the tree.
fn as_tree(processes: &[Process]) -> Vec<(&Process, usize)> {
    let known: BTreeSet<i64> = processes.iter().map(|process| process.pid).collect();
    let mut children = BTreeMap::<i64, Vec<&Process>>::new();
    let mut stack = Vec::new();
    for process in processes.iter().rev() {
        if known.contains(&process.parent) {
            children.entry(process.parent).or_default().push(process)
        } else {
            stack.push((process, 0))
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
        assert_eq!(table("-aux"), table("waux"));
    }

    #[test]
    fn threads_get_a_column() {
        for (args, titles) in [
            ("-eLf", "UID PID PPID LWP C NLWP STIME TTY TIME CMD"),
            ("-T", "PID SPID TTY TIME CMD"),
        ] {
            assert_eq!(Options::parse(args).unwrap().titles().join(" "), titles, "{args}");
        }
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
            session: 7,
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
            Err(err) => return err.to_string(),
        };
        let rows = rows(&options, vec![process(7, 1, 0), process(10, 7, 33)], &host);
        let lines = [options.titles()].into_iter().chain(rows).map(|row| row.join("|"));
        lines.collect::<Vec<_>>().join("; ")
    }
}
