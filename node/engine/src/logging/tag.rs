//! The template for a log's tag. Go templates can loop, recurse and double the size of their
//! values, so each of these is limited.

use super::options::invalid;
use crate::error::Result;
use gotmpl::parse::{ListNode, Node};
use gotmpl::{Template, TemplateError, Value};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const NAME: &str = "tag";
/// The maximum size in bytes of the template, and of a `printf` format.
const TEXT_BYTES_MAX: usize = 2 << 10;
/// The maximum size in bytes of the rendered tag.
const TAG_BYTES_MAX: usize = 64 << 10;
/// The maximum total number of iterations of all `range` actions.
const ROUNDS_MAX: u64 = 1_000;
/// The maximum total size in bytes of the arguments and results of all function calls.
const CALL_BYTES_MAX: usize = 256 << 10;
/// The functions whose results can be larger than their arguments.
const GROWING: [&str; 9] =
    ["lower", "upper", "split", "print", "println", "printf", "html", "js", "urlquery"];

/// A parsed template, for one use.
pub(super) struct Tag(Template);

impl Tag {
    pub(super) fn parse(text: &str) -> Result<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(invalid(NAME, &format!("it is longer than {TEXT_BYTES_MAX} bytes")));
        }
        let spent = Arc::new(AtomicUsize::new(0));
        let mut template = Template::new(NAME).max_range_iters(ROUNDS_MAX);
        for function in GROWING {
            let spent = Arc::clone(&spent);
            template = template.func(function, move |args| call(function, args, &spent));
        }
        // `ExtraAttributes` is a method in Docker and a field here, so its argument `nil` is
        // removed.
        let parsed = template.parse(&text.replace(".ExtraAttributes nil", ".ExtraAttributes"));
        let template = parsed.map_err(|err| invalid(NAME, &err.to_string()))?;
        if template.lookup(NAME).is_some_and(calls_template) {
            return Err(invalid(NAME, "`template` and `block` are not supported"));
        }
        Ok(Self(template))
    }

    pub(super) fn fill(self, fields: &Value) -> Result<String> {
        let mut tag = Bounded(String::new());
        match self.0.execute_fmt(&mut tag, fields) {
            Ok(()) => Ok(tag.0),
            Err(TemplateError::Write) => {
                Err(invalid(NAME, &format!("the result is longer than {TAG_BYTES_MAX} bytes")))
            }
            Err(err) => Err(invalid(NAME, &err.to_string())),
        }
    }
}

fn calls_template(list: &ListNode) -> bool {
    list.nodes.iter().any(|node| match node {
        Node::Template(_) | Node::Define(_) => true,
        Node::List(list) => calls_template(list),
        Node::If(it) | Node::Range(it) | Node::With(it) => {
            calls_template(&it.body) || it.else_body.as_ref().is_some_and(calls_template)
        }
        Node::Text(_) | Node::Action(_) | Node::Break(_) | Node::Continue(_) => false,
    })
}

fn call(function: &str, args: &[Value], spent: &AtomicUsize) -> gotmpl::Result<Value> {
    let too_large = || TemplateError::Exec(format!("the input to `{function}` is too large"));
    let paid = |value: &Value| {
        let text = value.to_string();
        let bytes = size_of::<Value>() + text.len();
        let fits = spent.fetch_add(bytes, Ordering::Relaxed) + bytes <= CALL_BYTES_MAX;
        fits.then_some(text).ok_or_else(too_large)
    };
    let words = args.iter().map(paid).collect::<gotmpl::Result<Vec<_>>>()?;
    let word = |at: usize| words.get(at).map_or("", String::as_str);
    let result = match function {
        "lower" => word(0).to_lowercase().into(),
        "upper" => word(0).to_uppercase().into(),
        "split" => Value::List(word(0).split(word(1)).map(Value::from).collect()),
        "printf" if word(0).len() > TEXT_BYTES_MAX => return Err(too_large()),
        // `gotmpl` offers its built-in functions only inside a template, so this runs a small
        // template that calls the function.
        _ => {
            let list: String = (0..args.len()).map(|at| format!(" (index . {at})")).collect();
            gotmpl::execute(&format!("{{{{{function}{list}}}}}"), &Value::List(args.into()))?.into()
        }
    };
    paid(&result).map(|_| result)
}

struct Bounded(String);

impl fmt::Write for Bounded {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let fits = self.0.len() + text.len() <= TAG_BYTES_MAX;
        fits.then(|| self.0.push_str(text)).ok_or(fmt::Error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_can_not_loop_recurse_or_grow_without_bound() {
        let fill = |text: &str| Tag::parse(text)?.fill(&"a/b".into());
        let ordinary = r#"{{printf "%s-%03d" (upper .) 7}}{{range split . "/"}}.{{.}}{{end}}"#;
        assert_eq!(fill(ordinary).unwrap(), "A/B-007.a.b");
        for bomb in [
            "{{range 1000}}{{range 1000}}{{end}}{{end}}",
            "{{$a := .}}{{range 60}}{{$a = print $a $a}}{{end}}",
            r#"{{$a := printf "%60000s" .}}{{range 900}}{{$a}}{{end}}"#,
            r#"{{define "a"}}{{template "a"}}{{end}}{{if .}}{{template "a"}}{{end}}"#,
        ] {
            assert!(fill(bomb).is_err(), "{bomb}");
        }
    }
}
