//! Dockerfiles: syntax, checks, variables and settings. An input's second part is a
//! `.dockerignore`.

use super::target::{Target, files, first_parts, joined};
use shoal_dockerfile::{
    CheckOptions, Dockerfile, Keyword, ModeChange, Scope, Settings, Surroundings, lint,
};
use shoal_tree::IgnoreRules;

pub(super) const TARGET: Target = Target {
    name: "dockerfile",
    run,
    seeds,
    words: "\nADD \nARG \nCMD \nCOPY \nENTRYPOINT \nENV \nEXPOSE \nFROM \nHEALTHCHECK \nLABEL \
            \nMAINTAINER \nONBUILD \nRUN \nSHELL \nSTOPSIGNAL \nUSER \nVOLUME \nWORKDIR AS NONE \
            ${ :- :+ :? ## %% // \\\n <<EOF <<-'EOF' \nEOF\n --from= --chmod= --mount= --platform= \
            --interval= --retries= #escape=`\n #check= skip= 1-65535 /udp ** [^ é \n~~~\n",
};

const RARE_SYNTAX: &str = r#"# check=skip=JSONArgsRecommended;error=true
ARG BASE=alpine V="a b" W
FROM --platform=$BUILDPLATFORM ${BASE:-x} AS First
ENV A=${V%%*b} B='$A' C="${V/a/é}${W:+\$}${V#?}"
COPY --chmod=u+x,go-w <<-EOF ["a", "/b"]
	$A ${B:?unset}
	EOF
ONBUILD RUN --mount=type=cache,target=/c <<A cat
A
HEALTHCHECK --interval=1m30s --retries=3 CMD ["true"]
EXPOSE 80-82/udp 1.2.3.4:1:2
STOPSIGNAL SIGRTMIN+3
SHELL ["sh", \
  "-c"]
"#;

fn run(input: &[u8]) {
    let [text, ignored] = first_parts(input).map(String::from_utf8_lossy);
    let ignored = IgnoreRules::parse(&ignored).unwrap_or_default();
    let path = "a/é/b.o".as_bytes();
    assert_ne!((ignored.excludes_wholly(path), ignored.excludes(path)), (Ok(true), Ok(false)));
    let Ok(file) = Dockerfile::parse(&text) else { return };
    let around = Surroundings { ignored, ..Surroundings::default() };
    drop(CheckOptions::of(&file, &around.args));
    for finding in lint(&file, &around).unwrap_or_default() {
        finding.report("Dockerfile", &text);
    }
    let mut settings = Settings::default();
    for instruction in &file.instructions {
        let lines = 1..=text.split('\n').count();
        assert!(lines.contains(&instruction.line) && instruction.line <= instruction.last_line);
        let budget = around.budget.clone();
        let scope = Scope { variables: settings.environment(), escape: file.escape, budget };
        if instruction.keyword == Keyword::Copy {
            instruction.args.iter().for_each(|word| drop(scope.word(word)));
        }
        instruction.heredocs.iter().for_each(|heredoc| drop(scope.document(&heredoc.content)));
        if let Some(Ok(change)) = instruction.flag("chmod").map(ModeChange::parse) {
            assert!(change.apply(0o644, false) <= 0o7777);
        }
        drop(settings.apply(instruction, &scope));
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let examples = files("examples", "Dockerfile").into_iter().map(String::into_bytes);
    examples.chain([joined(&[RARE_SYNTAX, "**/*.o\n!a\n[a-c]?\n"])]).collect()
}
