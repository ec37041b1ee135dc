//! Tables of Dockerfile syntax and its meaning.

use super::{Dockerfile, Instruction, Keyword, Scope, Settings, Surroundings, lint};
use serde_json::{Value, json};
use shoal_tree::budget::{Budget, BudgetError};
use std::fs;

/// Formats an instruction in the notation of BuildKit's parser tests.
fn dump(instruction: &Instruction) -> String {
    let quote = |text: &str| json!(text).to_string().replace("\\u0000", "\\x00");
    let mut words = vec![instruction.keyword.to_string().to_lowercase()];
    if !instruction.flags.is_empty() {
        let flags: Vec<_> =
            instruction.flags.iter().map(|flag| quote(&format!("--{flag}"))).collect();
        words.push(format!("[{}]", flags.join(" ")));
    }
    match instruction.keyword {
        Keyword::Onbuild => words.push(tree(&instruction.script())),
        Keyword::Env | Keyword::Label => {
            for pair in instruction.args.chunks(2) {
                let separator = if instruction.text.contains(&pair.join("=")) { "=" } else { "" };
                words.extend([&pair[0], &pair[1], separator].map(quote));
            }
        }
        _ => words.extend(instruction.args.iter().map(|arg| quote(arg))),
    }
    words.extend(instruction.heredocs.iter().map(|heredoc| quote(&heredoc.content)));
    format!("({})", words.join(" "))
}

fn tree(text: &str) -> String {
    let file = Dockerfile::split(text).unwrap_or_else(|err| panic!("{err}: {text}"));
    file.instructions.iter().map(dump).collect::<Vec<_>>().join("\n")
}

/// `DOCKERFILE_CORPUS` may name BuildKit's `frontend/dockerfile/parser` for more cases.
#[test]
fn files_are_split_into_instructions() {
    for (text, expected) in [
        ("\u{feff}run a \\ \r\n# no\n\n b", r#"(run "a  b")"#),
        ("# escape=`\nRUN a\\`\nb", r#"(run "a\\b")"#),
        ("COPY --from='a b' -- [\"x y\", \"z\"]", r#"(copy ["--from=a b"] "x y" "z")"#),
        ("CMD ['a']", r#"(cmd "['a']")"#),
        ("ENV a='1 2' b=", r#"(env "a" "'1 2'" "=" "b" "" "=")"#),
        ("RUN a <<-A 3<< 'B'\n\t# x\n\tA\nB", r##"(run "a <<-A 3<< 'B'" "# x\n" "")"##),
        ("RUN a '<<A' <<<b $((1 << 2))", r#"(run "a '<<A' <<<b $((1 << 2))")"#),
    ] {
        assert_eq!(tree(text), expected);
    }
    let Ok(corpus) = std::env::var("DOCKERFILE_CORPUS") else { return };
    let cases = |dir| fs::read_dir(format!("{corpus}/{dir}")).unwrap().flatten();
    let read = |case: &fs::DirEntry, name| fs::read_to_string(case.path().join(name)).unwrap();
    for case in cases("testfiles") {
        assert_eq!(tree(&read(&case, "Dockerfile")), read(&case, "result").trim(), "{case:?}");
    }
    for case in cases("testfiles-negative") {
        assert!(Dockerfile::split(&read(&case, "Dockerfile")).is_err(), "{case:?}");
    }
}

#[test]
fn mistakes_name_their_line() {
    for wrong in [
        "FORM a",
        "FROM a b",
        "COPY a",
        "COPY --form=a b c",
        "RUN <<A",
        "ENV a",
        "CMD [1]",
        "SHELL sh",
        "ONBUILD FROM a",
    ] {
        assert_eq!(
            Dockerfile::parse(&format!("FROM \\\n a\n\n{wrong}")).unwrap_err().line,
            4,
            "{wrong}"
        );
    }
}

#[test]
fn variables_are_expanded_with_all_modifiers() {
    let variables =
        [("A", "a/b.c/é.d"), ("E", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let scope = Scope { variables: variables.into(), escape: '\\', budget: Budget::default() };
    for (text, expected) in [
        (r#"$E${U}'$A'\$A"\$\x$"$"#, r"$A$A$\x$$"),
        ("a$$b$@${*}$1c${#:-d}", "abcd"),
        ("${E-1}${E:-2}${U-${U:-3}}${E+4}${E:+5}${E?}", "234"),
        ("${A#*/} ${A##*/} ${A%.*} ${A%%.*} ${A#x}", "b.c/é.d é.d a/b.c/é a/b a/b.c/é.d"),
        (
            "${A%é*} ${A%%?} ${A/b*./_} ${A//.*x/_} ${A//*/_} ${A//}",
            "a/b.c/ a/b.c/é. a/_d a/b.c/é.d _ a/b.c/é.d",
        ),
        (r"${A/./_} ${A//\//-} ${A//?.}", "a/b_c/é.d a-b.c-é.d a/c/d"),
    ] {
        assert_eq!(scope.word(text).unwrap(), expected);
    }
    for text in ["${A", "${}", "'a", "\"a", "${E:?}", "${A^}", &"${U:-".repeat(100_000)] {
        assert!(scope.word(text).is_err(), "{text}");
    }
    assert_eq!(scope.document(r#"'$E' "\\n\n\$E ${U:-"x"}"#).unwrap(), r#"'' "\nn$E "x""#);
}

fn scope_with(value: String, budget: Budget) -> Scope {
    Scope { variables: [("V".to_owned(), value)].into(), escape: '\\', budget }
}

#[test]
fn patterns_in_substitutions_take_linear_time() {
    // With a value this long, a quadratic algorithm would far exceed the budget.
    let scope = scope_with("a".repeat(100_000), Budget::default());
    for text in ["${V%%*b}", "${V%a*b}", "${V##*b}", "${V//*b/c}", "${V//a*b/c}", "${V//b/c}"] {
        assert_eq!(scope.word(text).unwrap().len(), 100_000, "{text}");
    }
}

#[test]
fn all_words_share_one_budget_that_can_be_cancelled() {
    let scope = scope_with("a".repeat(4_700), Budget::default());
    let done = (0..15_000).take_while(|_| scope.word("${X:+${V%%*b}}").is_ok()).count();
    assert!((1_000..15_000).contains(&done), "{done}");
    assert!(scope.clone().word("x").is_err());

    let cancel = tokio_util::sync::CancellationToken::new();
    let scope = scope_with(String::new(), Budget::until(cancel.clone()));
    cancel.cancel();
    assert_eq!(scope.document("$V"), Err(BudgetError::Cancelled.into()));
}

#[test]
fn changes_and_checks_end_with_the_budget() {
    let grow = "ENV A=aaaaaaaa\n".to_owned() + &"ENV A=$A$A$A$A\n".repeat(8);
    let volumes = (0..200).map(|number| format!("VOLUME /{number}$A"));
    let changes: Vec<_> = [grow].into_iter().chain(volumes).collect();
    assert!(Settings::default().change(&changes).unwrap_err().0.contains("budget"));

    let words = format!("USER {}\n", "$V".repeat(10_000)).repeat(30);
    let file = Dockerfile::parse(&format!("FROM a\nARG V={}\n{words}", "a".repeat(256))).unwrap();
    assert_eq!(lint(&file, &Surroundings::default()), Err(BudgetError::Bytes.into()));
}

#[test]
fn modes_change_as_with_chmod() {
    for (text, file, dir) in [
        ("0751", 0o751, 0o751),
        ("+x", 0o751, 0o751),
        ("u=rwX,go=rX", 0o644, 0o755),
        ("g=u,u-w+s", 0o4460, 0o4460),
    ] {
        let change = super::ModeChange::parse(text).unwrap();
        assert_eq!((change.apply(0o640, false), change.apply(0o640, true)), (file, dir), "{text}");
    }
    assert!(
        ["", "8", "17777", "z+x", "u+z"].iter().all(|text| super::ModeChange::parse(text).is_err())
    );
}

#[test]
fn instructions_change_the_settings() {
    for (changes, expected) in [
        (r#"CMD ["sh", "-c", "x"]"#, json!({"Cmd": ["sh", "-c", "x"]})),
        ("cmd echo hi", json!({"Cmd": ["/bin/sh", "-c", "echo hi"]})),
        ("ENV A=1 B=\"two words\"\nENV A=3 C=$A", json!({"Env": ["A=3", "B=two words", "C=1"]})),
        ("ENV A the rest", json!({"Env": ["A=the rest"]})),
        ("WORKDIR /a\nWORKDIR b/./c", json!({"WorkingDir": "/a/b/c"})),
        (
            "EXPOSE 80-81/ 53/udp",
            json!({"ExposedPorts": {"80/tcp": {}, "81/tcp": {}, "53/udp": {}}}),
        ),
        ("VOLUME [\"/a\", \"/b\"]", json!({"Volumes": {"/a": {}, "/b": {}}})),
        ("LABEL a=b c='d e'", json!({"Labels": {"a": "b", "c": "d e"}})),
        ("USER 1:2\nSTOPSIGNAL SIGINT", json!({"User": "1:2", "StopSignal": "SIGINT"})),
        (
            "HEALTHCHECK --timeout=1ms CMD a b",
            json!({"Healthcheck": {"Test": ["CMD-SHELL", "a b"], "Timeout": 1_000_000}}),
        ),
    ] {
        let mut settings = Settings::default();
        settings.change(&[changes.to_owned()]).unwrap();
        assert_eq!(Value::Object(settings.fields), expected);
    }
    let bomb = "ENV A=a\n".to_owned() + &"ENV A=$A$A$A$A\n".repeat(40);
    for change in [
        "RUN true",
        "ENV",
        "ENV =x",
        "EXPOSE x",
        "EXPOSE 65536",
        "VOLUME",
        "LABEL a",
        "USER",
        "STOPSIGNAL x",
        &bomb,
        "EXPOSE 1-65535 1-65535 1-65535 1-65535",
        &"ENV a=b\n".repeat(4001),
        &format!("ENV{}", " a=b".repeat(10_001)),
    ] {
        assert!(Settings::default().change(&[change.to_owned()]).is_err(), "{change}");
    }
}

fn findings(text: &str) -> Vec<super::Finding> {
    let base = |arch| json!({"os": "linux", "architecture": arch, "config": {"Env": ["HOME=/"]}});
    let around = Surroundings {
        predefined: [("TARGETPLATFORM".to_owned(), "linux/amd64".to_owned())].into(),
        bases: [("a".to_owned(), base("amd64")), ("foreign".to_owned(), base("s390x"))].into(),
        ignored: shoal_tree::IgnoreRules::parse("*.key\nd\n!d/kept").unwrap(),
        ..Surroundings::default()
    };
    lint(&Dockerfile::parse(text).unwrap(), &around).unwrap()
}

#[test]
fn each_lint_rule_finds_its_mistake_and_nothing_else() {
    for (text, expected) in [
        ("FROM a AS Big", "StageNameCasing:1"),
        ("FROM a as b", "FromAsCasing:1"),
        ("FROM a\nRUN a \\\n\n b\nRUN a \\\n# c\n b", "NoEmptyContinuation:2"),
        ("from a\nrun b\nRUN c", "ConsistentInstructionCasing:3"),
        ("FROM a AS b\nFROM a AS b\nFROM a\nFROM a", "DuplicateStageName:2"),
        ("FROM a AS context", "ReservedStageName:1"),
        ("FROM a\nCMD b\nSHELL [\"s\"]\nENTRYPOINT c", "JSONArgsRecommended:2"),
        ("FROM a\nMAINTAINER me", "MaintainerDeprecated:2"),
        ("ARG B\nFROM a$B$C", "UndefinedArgInFrom:2"),
        ("FROM a AS b\nWORKDIR c\nWORKDIR d\nFROM b\nWORKDIR e", "WorkdirRelativePath:2"),
        ("ARG G\nFROM a\nARG B\nENV C=$B$HOME$PATH'$X'\nRUN $X\nUSER $C$G", "UndefinedVar:6"),
        ("FROM unknown\nUSER $X", ""),
        ("FROM a\nCMD []\nCMD []\nFROM a\nCMD []", "MultipleInstructionsDisallowed:2"),
        ("FROM a\nENV a b=c\nLABEL a=b", "LegacyKeyValueFormat:2"),
        ("FROM foreign", "InvalidBaseImagePlatform:1"),
        ("FROM --platform=$TARGETPLATFORM a", "RedundantTargetPlatform:1"),
        ("FROM a\nARG DB_PASSWORD\nENV PUBLIC_KEY=1 MONKEY=2", "SecretsUsedInArgOrEnv:2"),
        ("ARG T\nFROM a:$T", "InvalidDefaultArgInFrom:2"),
        (
            "FROM --platform=linux/amd64 a\nFROM --platform=linux/amd64 a AS amd64",
            "FromPlatformFlagConstDisallowed:1",
        ),
        ("FROM a\nCOPY ./x.key /\nCOPY . d /\nCOPY --from=b x.key /", "CopyIgnoredFile:2"),
        ("FROM a\nEXPOSE 1/TCP\nEXPOSE 2:3", "ExposeProtoCasing:2 ExposeInvalidFormat:3"),
        ("# words\nFROM a AS b", ""),
        (
            "#check=experimental=all\n\n# words\nFROM a AS b\n# C is\nARG C",
            "InvalidDefinitionDescription:4",
        ),
        ("# check=skip=FromAsCasing,X;error=true\nFROM a as B", "StageNameCasing:2"),
        ("# check=skip=all\nFROM a as B", ""),
        ("FROM a\n# check=skip=LegacyKeyValueFormat\nENV a b\nENV a b", "LegacyKeyValueFormat:4"),
    ] {
        let found: Vec<_> =
            findings(text).iter().map(|one| format!("{}:{}", one.rule, one.lines.0)).collect();
        assert_eq!(found.join(" "), expected, "{text}");
    }
    let found = findings("FROM a\nUSER \\\n $PAHT\nCMD b");
    assert_eq!(found[0].detail, "Usage of undefined variable '$PAHT' (did you mean $PATH?)");
    assert_eq!(found[0].lines, (2, 3));
    assert!(found[1].url().ends_with("/rule/json-args-recommended/"));
    assert!(
        lint(&Dockerfile::parse("#check=x\nFROM a").unwrap(), &Surroundings::default()).is_err()
    );
}
