//! Runs a Go template under a resource budget.
//!
//! A template can loop, recurse and double its values, and the library does not limit their
//! combined cost. So a call to [`PAY`] is inserted after every expression in the parsed tree, and
//! the run is aborted when the budget is spent.

use gotmpl::parse::{
    ActionNode, CommandNode, DefineNode, Expr, ListNode, Node, Number, Parser, PipeNode, Pos,
};
use gotmpl::{MissingKey, Template, TemplateError, Value};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// The built-in functions of Go templates, plus Swarm's `join`.
const FUNCTIONS: [&str; 20] = [
    "and", "call", "eq", "ge", "gt", "html", "index", "join", "js", "le", "len", "lt", "ne", "not",
    "or", "print", "printf", "println", "slice", "urlquery",
];
/// The name of the function that is added to a template to charge its budget. Like `AT_LINE` and
/// `MAIN`, it has a space, so that a template can't call it.
const PAY: &str = " pay";
const AT_LINE: &str = " line";
const MAIN: &str = " main";
/// What one evaluated expression costs, on top of the bytes of its value.
const STEP_BYTES: usize = 32;
/// The maximum number of `else if` branches. The library's parser recurses for each branch without
/// a limit, using 7 KiB of stack each time in an unoptimized build.
const ELSE_IFS_MAX: usize = 64;
/// The widest padding that the library's `printf` makes.
const PRINTF_WIDTH_MAX: usize = 1 << 16;
/// The largest precision for `printf`. The library passes it on to Rust's formatting of floats,
/// which panics near 65,535.
const PRINTF_PRECISION_MAX: u64 = 1_000;
/// The longest name in a template. Walking names and chains of fields is not charged to the budget,
/// so they must be short.
const NAME_BYTES_MAX: usize = 256;
const FIELDS_MAX: usize = 8;
/// The first of the last 256 code points. These represent bytes that are not valid UTF-8, because
/// the library accepts only UTF-8.
const RAW_BYTES: u32 = 0x10_FF00;

/// Why a template has no result. It never quotes the template or a value, which may be secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the template: {problem}")]
pub struct TemplateFailure {
    line: usize,
    problem: &'static str,
}

/// A call of a lookup function: its name, and its one text argument.
type Question = (&'static str, String);

/// The state that the template functions share during one run.
#[derive(Default)]
struct Run {
    bytes_left: usize,
    line: usize,
    /// Why one of our own functions has failed.
    problem: Option<&'static str>,
    answers: BTreeMap<Question, Option<Value>>,
    unanswered: BTreeSet<Question>,
}

#[derive(Clone, Default)]
struct SharedRun(Arc<Mutex<Run>>);

/// A parsed template.
pub(crate) struct Program {
    template: Template,
    run: SharedRun,
}

impl Program {
    /// `lookups` names additional functions that take one string argument. The caller of
    /// [`Self::run`] supplies their results.
    pub(crate) fn parse(source: &[u8], lookups: &[&'static str]) -> Result<Self, TemplateFailure> {
        let source = encode(source);
        let actions = source.split("{{").map(|part| part.trim_start_matches('-').trim_start());
        let elses = actions.filter_map(|action| action.strip_prefix("else"));
        if elses.filter(|rest| !rest.trim_start().starts_with(['}', '-'])).count() > ELSE_IFS_MAX {
            return Err(TemplateFailure {
                line: 1,
                problem: "the template has more than 64 `else if` branches",
            });
        }
        check_balance(&source)?;
        let (main, defined) = parse_tree(&source)?;
        let run = SharedRun::default();
        let mut template = functions(&run, lookups);
        let defined = defined.into_iter().map(|it| (it.name, it.body));
        for (name, mut body) in defined.chain([(MAIN.into(), main)]) {
            meter_list(&mut body, lookups)?;
            template = template.add_parse_tree(&name, body);
        }
        Ok(Self { template, run })
    }

    /// Renders the template with the fields in `data`. Every step, value and output byte is charged
    /// to `bytes_left`.
    ///
    /// `lookup` is called with the name of a lookup function and its argument. It returns `None` if
    /// the argument names no existing file.
    pub(crate) fn run(
        self,
        data: &Value,
        lookup: &dyn Fn(&str, &str) -> Option<Vec<u8>>,
        bytes_left: &mut usize,
    ) -> Result<Vec<u8>, TemplateFailure> {
        self.run.lock().bytes_left = *bytes_left;
        // The library's functions can't borrow `lookup`. So each round records the lookups that it
        // needs, and the next round runs with their results. All rounds share the budget.
        loop {
            let mut output = Output { text: String::new(), run: &self.run };
            let result = self.template.execute_template_fmt(&mut output, MAIN, data);
            let mut run = self.run.lock();
            if run.unanswered.is_empty() || run.bytes_left == 0 {
                *bytes_left = run.bytes_left;
                return match result {
                    Ok(()) if run.unanswered.is_empty() => Ok(decode(&output.text)),
                    other => Err(run.failure(other.err())),
                };
            }
            run.problem = None;
            while run.bytes_left > 0
                && let Some(question) = run.unanswered.pop_first()
            {
                let answer = lookup(question.0, &question.1).map(|bytes| encode(&bytes));
                run.bytes_left =
                    run.bytes_left.saturating_sub(answer.as_ref().map_or(0, String::len));
                run.answers.insert(question, answer.map(Value::from));
            }
        }
    }
}

fn parse_tree(source: &str) -> Result<(ListNode, Vec<DefineNode>), TemplateFailure> {
    Parser::new(source, "{{", "}}").and_then(Parser::parse).map_err(|err| TemplateFailure {
        line: if let TemplateError::Parse { line, .. } | TemplateError::Lex { line, .. } = err {
            line
        } else {
            1
        },
        problem: "invalid Go template syntax",
    })
}

/// The library silently drops all text after a stray `{{end}}`, and accepts a block that is never
/// closed. To detect both, this appends an action to the source, and checks that it is parsed as
/// the last top-level action.
fn check_balance(source: &str) -> Result<(), TemplateFailure> {
    let lines = source.matches('\n').count() + 1;
    let parsed = parse_tree(&format!("{source}\n{{{{0}}}}"));
    let (main, _) = parsed.map_err(|err| TemplateFailure { line: err.line.min(lines), ..err })?;
    match main.nodes.last() {
        Some(Node::Action(last)) if last.pos.line > lines => Ok(()),
        _ => Err(TemplateFailure { line: lines, problem: "missing or unexpected `end` or `else`" }),
    }
}

impl Run {
    fn pay(&mut self, bytes: usize) -> gotmpl::Result<()> {
        self.bytes_left = self.bytes_left.saturating_sub(bytes.saturating_add(STEP_BYTES));
        if self.bytes_left == 0 { Err(TemplateError::Write) } else { Ok(()) }
    }

    fn answer(&mut self, question: Question) -> gotmpl::Result<Value> {
        match self.answers.get(&question) {
            Some(Some(value)) => Ok(value.clone()),
            Some(None) => {
                self.problem = Some("the service has no secret or config with that target");
                Err(TemplateError::Write)
            }
            None => {
                self.unanswered.insert(question);
                Ok("".into())
            }
        }
    }

    fn failure(&self, err: Option<TemplateError>) -> TemplateFailure {
        let problem = match (self.problem, err) {
            _ if self.bytes_left == 0 => "the result is too large, or takes too many steps",
            (Some(problem), _) => problem,
            (None, Some(TemplateError::MissingKey { .. })) => {
                "no such field of .Service, .Node or .Task, or no such label"
            }
            (None, _) => "invalid use of a function, a variable or a template",
        };
        TemplateFailure { line: self.line, problem }
    }
}

impl SharedRun {
    fn lock(&self) -> MutexGuard<'_, Run> {
        self.0.lock()
    }

    fn function(
        &self,
        body: impl Fn(&mut Run, &[Value]) -> gotmpl::Result<Value> + Send + Sync + 'static,
    ) -> impl Fn(&[Value]) -> gotmpl::Result<Value> + Send + Sync + 'static {
        let run = self.clone();
        move |args| body(&mut run.lock(), args)
    }
}

struct Output<'a> {
    text: String,
    run: &'a SharedRun,
}

impl fmt::Write for Output<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.run.lock().pay(text.len()).map_err(|_| fmt::Error)?;
        self.text.push_str(text);
        Ok(())
    }
}

fn functions(run: &SharedRun, lookups: &[&'static str]) -> Template {
    let at_line = run.function(|run, args| {
        run.line = args.first().and_then(Value::as_int).map_or(0, |line| line as usize);
        Ok("".into())
    });
    let pay = run.function(|run, args| {
        // For a missing label, Go returns the empty string but the library returns nil. So nil is
        // treated as the empty string.
        let value = args.last().filter(|it| !matches!(it, Value::Nil));
        run.pay(value.map_or(0, bytes_of))?;
        Ok(value.cloned().unwrap_or_else(|| "".into()))
    });
    let mut template = Template::new(MAIN)
        .missing_key(MissingKey::Error)
        .func(AT_LINE, at_line)
        .func(PAY, pay)
        .func("join", run.function(join))
        .func("printf", run.function(printf));
    for &name in lookups {
        let lookup = run.function(move |run, args| match args {
            [Value::String(text)] => run.answer((name, text.to_string())),
            _ => Err(TemplateError::ArgCount { name: name.into(), expected: 1, got: args.len() }),
        });
        template = template.func(name, lookup);
    }
    template
}

fn bytes_of(value: &Value) -> usize {
    if let Value::Map(map) = value {
        return map.iter().map(|(key, value)| STEP_BYTES + key.len() + bytes_of(value)).sum();
    }
    value.as_str().map_or(0, str::len)
}

/// Swarm's `join SEPARATOR TEXT…`.
fn join(run: &mut Run, args: &[Value]) -> gotmpl::Result<Value> {
    let words: Vec<_> = args.iter().map(ToString::to_string).collect();
    let Some((separator, words)) = words.split_first() else { return Ok("".into()) };
    run.pay(separator.len().saturating_mul(words.len()))?;
    Ok(words.join(separator).into())
}

/// Charges the budget for the largest possible result before formatting: each verb can add padding,
/// and can repeat the longest argument.
fn printf(run: &mut Run, args: &[Value]) -> gotmpl::Result<Value> {
    let Some((format, values)) = args.split_first() else { return Ok("".into()) };
    let format = format.as_str().unwrap_or_default();
    if has_large_precision(format, values) {
        run.problem = Some("a `printf` precision or `*` argument is above 1,000");
        return Err(TemplateError::Write);
    }
    let longest = values.iter().map(bytes_of).max().unwrap_or(0);
    for verb in format.split('%').skip(1) {
        let flags = verb.split(char::is_alphabetic).next().unwrap_or_default();
        let numbers = flags.split(|it: char| !it.is_ascii_digit()).filter(|part| !part.is_empty());
        let widest = numbers.map(|part| part.parse().unwrap_or(usize::MAX)).max().unwrap_or(0);
        let width = if flags.contains('*') { PRINTF_WIDTH_MAX } else { widest };
        run.pay(longest + width.min(PRINTF_WIDTH_MAX))?;
    }
    // The library's `printf` can be called only from a template, so this runs a small template.
    // Charge a few extra steps for parsing it.
    run.pay(STEP_BYTES * 8)?;
    let list: String = (0..args.len()).map(|at| format!(" (index . {at})")).collect();
    gotmpl::execute(&format!("{{{{printf{list}}}}}"), &Value::List(args.into())).map(Value::from)
}

/// Scans all of `format`, so that the result does not depend on how the library splits it into
/// verbs.
fn has_large_precision(format: &str, values: &[Value]) -> bool {
    let is_large = |number: u64| number > PRINTF_PRECISION_MAX;
    let is_written = format.split('.').skip(1).any(|text| {
        let verb = text.trim_start_matches(|it: char| it.is_ascii_digit());
        let digits = &text[..text.len() - verb.len()];
        let is_of_float = verb.starts_with(['e', 'E', 'f', 'F', 'g', 'G', 'v', '[']);
        is_of_float && !digits.is_empty() && digits.parse().map_or(true, is_large)
    });
    let mut passed = values.iter().filter_map(Value::as_int).map(i64::unsigned_abs);
    is_written || (format.contains('*') && passed.any(is_large))
}

fn check_names<T: AsRef<str>>(pos: Pos, names: &[T]) -> Result<(), TemplateFailure> {
    let is_short = |name: &T| name.as_ref().len() <= NAME_BYTES_MAX;
    let problem = "a name is longer than 256 bytes, or a field chain has more than 8 fields";
    let fits = names.len() <= FIELDS_MAX && names.iter().all(is_short);
    fits.then_some(()).ok_or(TemplateFailure { line: pos.line, problem })
}

/// Instruments `list`, so that every expression charges the budget and every action records its
/// line. The parser limits the recursion depth.
fn meter_list(list: &mut ListNode, lookups: &[&str]) -> Result<(), TemplateFailure> {
    // Add an action to an empty body, so that iterating an empty loop is charged to the budget too.
    let mut nodes = Vec::from_iter(list.nodes.is_empty().then(|| note_line(list.pos)));
    for mut node in std::mem::take(&mut list.nodes) {
        match &mut node {
            Node::Text(_) => {}
            Node::Break(pos) | Node::Continue(pos) => nodes.push(note_line(*pos)),
            Node::List(inner) => meter_list(inner, lookups)?,
            Node::Define(define) => meter_list(&mut define.body, lookups)?,
            Node::Action(action) => {
                nodes.push(note_line(action.pos));
                meter_pipe(&mut action.pipe, lookups)?;
            }
            Node::Template(call) => {
                nodes.push(note_line(call.pos));
                check_names(call.pos, &[&call.name])?;
                call.pipe.iter_mut().try_for_each(|pipe| meter_pipe(pipe, lookups))?;
            }
            Node::If(branch) | Node::Range(branch) | Node::With(branch) => {
                nodes.push(note_line(branch.pos));
                meter_pipe(&mut branch.pipe, lookups)?;
                meter_list(&mut branch.body, lookups)?;
                branch.else_body.iter_mut().try_for_each(|body| meter_list(body, lookups))?;
            }
        }
        nodes.push(node);
    }
    list.nodes = nodes;
    Ok(())
}

/// `f a | g` becomes `f (pay a) | pay | g | pay`.
fn meter_pipe(pipe: &mut PipeNode, lookups: &[&str]) -> Result<(), TemplateFailure> {
    check_names(pipe.pos, &pipe.decl)?;
    for mut command in std::mem::take(&mut pipe.commands) {
        let pos = command.pos;
        command.args.iter_mut().try_for_each(|arg| meter_expr(arg, lookups))?;
        for arg in command.args.iter_mut().skip(1) {
            let paid = call(pos, PAY, Some(std::mem::replace(arg, Expr::Nil(pos))));
            *arg = Expr::Pipe(pos, pipe_of(paid));
        }
        pipe.commands.extend([command, call(pos, PAY, None)]);
    }
    Ok(())
}

fn meter_expr(expr: &mut Expr, lookups: &[&str]) -> Result<(), TemplateFailure> {
    match expr {
        Expr::Pipe(_, pipe) => meter_pipe(pipe, lookups),
        Expr::Chain(pos, inner, fields) => {
            check_names(*pos, fields).and(meter_expr(inner, lookups))
        }
        Expr::Field(pos, fields) => check_names(*pos, fields),
        Expr::Variable(pos, name, fields) => {
            check_names(*pos, &[name]).and(check_names(*pos, fields))
        }
        Expr::Identifier(pos, name) => {
            let is_known = FUNCTIONS.iter().chain(lookups).any(|known| name == known);
            is_known
                .then_some(())
                .ok_or(TemplateFailure { line: pos.line, problem: "no such function" })
        }
        Expr::Dot(_) | Expr::String(..) | Expr::Number(..) | Expr::Bool(..) | Expr::Nil(_) => {
            Ok(())
        }
    }
}

/// Returns an action that records the current line. It prints an empty string, for which [`Output`]
/// charges one step.
fn note_line(pos: Pos) -> Node {
    let line = Expr::Number(pos, Number::Int(pos.line as i64));
    Node::Action(ActionNode { pos, pipe: pipe_of(call(pos, AT_LINE, Some(line))) })
}

fn call(pos: Pos, function: &str, arg: Option<Expr>) -> CommandNode {
    let function = Expr::Identifier(pos, function.into());
    CommandNode { pos, args: [function].into_iter().chain(arg).collect() }
}

fn pipe_of(command: CommandNode) -> PipeNode {
    PipeNode { pos: command.pos, decl: Vec::new(), commands: vec![command], is_assign: false }
}

/// Encodes arbitrary bytes as text, reversibly: [`decode`] restores them.
fn encode(bytes: &[u8]) -> String {
    let raw = |byte: u8| char::from_u32(RAW_BYTES + u32::from(byte));
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if u32::from(letter) < RAW_BYTES {
                text.push(letter)
            } else {
                text.extend(letter.to_string().bytes().filter_map(raw))
            }
        }
        text.extend(chunk.invalid().iter().copied().filter_map(raw));
    }
    text
}

fn decode(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for letter in text.chars() {
        match u32::from(letter).checked_sub(RAW_BYTES) {
            Some(byte) => bytes.push(byte as u8),
            None => bytes.extend(letter.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(source: &[u8]) -> Result<Vec<u8>, TemplateFailure> {
        let lookup = |_: &str, name: &str| match name {
            "raw" => Some(b"\xff\xf4\x8f\xbf\xbf".to_vec()),
            "absent" => None,
            name => Some(name.to_uppercase().into()),
        };
        Program::parse(source, &["env"])?.run(&Value::Nil, &lookup, &mut (1 << 20))
    }

    #[test]
    fn conditions_loops_and_functions_work_as_in_go() {
        for (source, result) in [
            (
                &br#"{{if env "a"}}yes{{end}}{{if env ""}}{{env "absent"}}{{else}}no{{end}}"#[..],
                &b"yesno"[..],
            ),
            (
                br#"{{or (env "") "b" | env | printf "%s-%03d" | len}} {{printf "%03d" 7}}"#,
                b"14 007",
            ),
            (br#"{{range $i := 4}}{{if eq $i 1}}{{continue}}{{end}}{{$i}}{{end}}"#, b"023"),
            (br#"{{define "t"}}<{{.}}>{{end}}{{template "t" join "," "a" (env "b")}}"#, b"<a,B>"),
            (b"\xfe{{env \"raw\"}}", b"\xfe\xff\xf4\x8f\xbf\xbf"),
        ] {
            assert_eq!(run(source).as_deref(), Ok(result), "{}", source.escape_ascii());
        }
    }

    #[test]
    fn a_template_can_not_loop_recurse_or_grow_without_bound() {
        for bomb in [
            "{{range 1000000}}{{range 1000000}}{{end}}{{end}}".to_owned(),
            "{{range 9000000}}{{continue}}{{end}}".to_owned(),
            r#"{{$a := "a"}}{{range 60}}{{$a = print $a $a}}{{end}}"#.to_owned(),
            r#"{{$a := printf "%60000s" ""}}{{range 900}}{{if eq $a $a}}{{end}}{{end}}"#.to_owned(),
            format!(r#"{{{{printf "{}" ""}}}}"#, "%[1]60000s".repeat(90_000)),
            format!(r#"{{{{join (printf "%60000s" "") {}}}}}"#, r#""" "#.repeat(20_000)),
            r#"{{define "a"}}{{template "a"}}{{template "a"}}{{end}}{{template "a"}}"#.to_owned(),
            format!("{{{{if 0}}}}{}{{{{end}}}}", "{{else if 0}}".repeat(70_000)),
            format!("{{{{{}1{}}}}}", "(".repeat(100_000), ")".repeat(100_000)),
            format!(
                "{{{{if 0}}}}{}{}",
                "{{else if 0}}".repeat(ELSE_IFS_MAX),
                "{{if 1}}".repeat(200)
            ),
            format!(
                r#"{{{{define "a"}}}}{{{{{}1{}}}}}{{{{template "a"}}}}{{{{end}}}}{{{{template "a"}}}}"#,
                "(not ".repeat(90),
                ")".repeat(90)
            ),
            "{{if 1}}".repeat(100_000),
        ] {
            assert!(run(bomb.as_bytes()).is_err(), "{bomb:.80}");
        }
    }

    #[test]
    fn what_the_library_mishandles_never_reaches_it() {
        let chain = format!(r#"{{{{index{} $ "x"}}}}"#, ".a".repeat(9));
        let name = format!("{{{{${} := 1}}}}", "a".repeat(300));
        for (source, problem) in [
            (r#"{{printf "%.65535e" 1.0}}"#, "precision"),
            (r#"{{printf "%.99999999999999999999999g" 0.0001}}"#, "precision"),
            (r#"{{printf "%.*e" 65535 1.0}}"#, "precision"),
            (&chain, "8 fields"),
            (&name, "256 bytes"),
            ("a=1\n{{if 1}}x{{end}}{{end}}\nauth=required\n", "unexpected"),
            ("{{0}}{{end}}auth=required", "unexpected"),
            ("a{{else}}b", "unexpected"),
            ("{{if 1}}a", "missing"),
        ] {
            let failure = run(source.as_bytes()).unwrap_err();
            assert!(failure.problem.contains(problem), "{source}: {failure}");
        }
        let usual = run(br#"{{printf "v1.2024 %.2f %*d" 1.0 3 7 -}} {"#);
        assert_eq!(usual.as_deref(), Ok(&b"v1.2024 1.00   7{"[..]));
    }
}
