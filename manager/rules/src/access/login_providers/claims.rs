//! Validates the claim rules that admins write, and matches tokens against them.

use crate::Failure;
use shoal_model::access::oidc::{CiSystem, Claims, Purpose, SUBJECT};
use shoal_model::primitives::error::is_printable;
use std::collections::BTreeMap;

type Required = BTreeMap<String, String>;

const CLAIMS_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 512;

/// Claims that don't identify a token's subject, or that users can set in their own profile.
const UNRELIABLE: &[&str] = &[
    "acr",
    "amr",
    "aud",
    "azp",
    "email_verified",
    "family_name",
    "given_name",
    "iss",
    "locale",
    "name",
    "nickname",
    "nonce",
    "phone_number",
    "preferred_username",
    "typ",
];

/// The names and meanings of the token claims of one CI system.
struct Vocabulary {
    /// The claims that contain the numeric ids of a repository and its owner. Unlike an id, the
    /// name of a repository or owner can be taken over by somebody else.
    ids: [&'static str; 2],
    /// The claim that says what started the job.
    trigger: &'static str,
    /// The triggers that require write access to the repository.
    trusted_triggers: &'static [&'static str],
    /// The claims that help an admin to write a rule.
    telling: &'static [&'static str],
}

const GITHUB: Vocabulary = Vocabulary {
    ids: ["repository_id", "repository_owner_id"],
    trigger: "event_name",
    trusted_triggers: &["push", "release", "schedule", "workflow_dispatch"],
    telling: &["repository_id", "event_name", "ref", "environment"],
};

const GITLAB: Vocabulary = Vocabulary {
    ids: ["project_id", "namespace_id"],
    trigger: "pipeline_source",
    trusted_triggers: &["api", "push", "schedule", "web"],
    telling: &["project_id", "pipeline_source", "ref", "ref_type", "environment"],
};

const fn vocabulary(purpose: &Purpose) -> Option<&'static Vocabulary> {
    match purpose {
        Purpose::Jobs(CiSystem::GitHub) => Some(&GITHUB),
        Purpose::Jobs(CiSystem::GitLab) => Some(&GITLAB),
        Purpose::Jobs(CiSystem::Other) | Purpose::People(_) => None,
    }
}

/// Rejects a rule that would admit more tokens than its author can have intended.
pub(super) fn check(purpose: &Purpose, required: &Required) -> Result<(), Failure> {
    if required.len() > CLAIMS_MAX {
        return Err(Failure::invalid(format!("a user has at most {CLAIMS_MAX} claims")));
    }
    for (name, value) in required {
        check_one(purpose, name, value)?;
    }
    let Some(Vocabulary { ids: [own, owner], .. }) = vocabulary(purpose) else {
        let is_decisive = |(name, value): (&String, &String)| {
            !UNRELIABLE.contains(&name.as_str()) && !value.ends_with('*')
        };
        if required.iter().any(is_decisive) {
            return Ok(());
        }
        return Err(Failure::invalid(
            "these claims do not identify who may log in, or users can set them themselves: add \
             `--subject`, or the exact value of a claim that the provider controls, such as \
             `groups`",
        ));
    };
    if required.contains_key(*own) || required.contains_key(*owner) {
        return Ok(());
    }
    Err(Failure::invalid(format!(
        "a CI user needs a numeric id, because a name can be transferred to somebody else: add \
         `--claim {own}=NUMBER` or `--claim {owner}=NUMBER`"
    )))
}

fn check_one(purpose: &Purpose, name: &str, value: &str) -> Result<(), Failure> {
    if [name, value].iter().any(|text| text.is_empty() || !is_printable(text, TEXT_BYTES_MAX)) {
        return Err(Failure::invalid(format!(
            "the name and the value of a claim need 1 to {TEXT_BYTES_MAX} bytes of printable text"
        )));
    }
    let words = vocabulary(purpose);
    let is_id = words.is_some_and(|words| words.ids.contains(&name));
    let is_exact =
        matches!(purpose, Purpose::People(_)) || words.is_some_and(|words| words.trigger == name);
    let start = value.strip_suffix('*').unwrap_or(value);
    let problem = if is_id && !value.bytes().all(|byte| byte.is_ascii_digit()) {
        "must be a number"
    } else if is_exact && value.contains('*') {
        "can't contain a `*`: specify its exact value"
    } else if start.is_empty() || start.contains('*') {
        "can have a `*` only at its end, after some text"
    } else {
        return Ok(());
    };
    Err(Failure::invalid(format!("the claim `{name}` {problem}")))
}

/// Whether a token with these claims meets the rule.
pub(super) fn matches(purpose: &Purpose, required: &Required, claims: &Claims) -> bool {
    let has = |(name, wanted): (&String, &String)| {
        let fits = |value: &String| match wanted.strip_suffix('*') {
            Some(start) => value.starts_with(start),
            None => value == wanted,
        };
        claims.values(name).iter().any(fits)
    };
    !required.is_empty() && required.iter().all(has) && meets_implied(purpose, required, claims)
}

/// Whether the claims meet the rule's implicit conditions.
fn meets_implied(purpose: &Purpose, required: &Required, claims: &Claims) -> bool {
    if required.contains_key("email") && claims.single("email_verified") != Some("true") {
        return false;
    }
    // GitLab's `ref` is a bare name, and a tag can have the name of a protected branch.
    let means_branch = *purpose == Purpose::Jobs(CiSystem::GitLab)
        && required.contains_key("ref")
        && !required.contains_key("ref_type");
    if means_branch && claims.single("ref_type") != Some("branch") {
        return false;
    }
    // An outsider can trigger `pull_request_target` or `issue_comment`, and such a job has the
    // `ref` of the main branch.
    vocabulary(purpose).is_none_or(|words| {
        let trigger = claims.single(words.trigger);
        required.contains_key(words.trigger)
            || trigger.is_some_and(|trigger| words.trusted_triggers.contains(&trigger))
    })
}

/// Returns the claims that an admin would use in a rule to admit this token.
pub(super) fn telling<'a>(purpose: &Purpose, claims: &'a Claims) -> Vec<(&'static str, &'a str)> {
    let names: &[&'static str] = vocabulary(purpose).map_or(&[SUBJECT], |words| words.telling);
    names.iter().filter_map(|name| Some((*name, claims.single(name)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::access::oidc::OauthClient;

    #[test]
    fn rule_must_say_who_may_log_in() {
        for (system, rule, is_good) in [
            ("people", "sub=anna", true),
            ("people", "groups=devs", true),
            ("people", "email=anna@example.com", true),
            ("people", "", false),
            ("people", "sub=", false),
            ("people", "sub=a*", false),
            ("people", "preferred_username=anna", false),
            ("people", "email_verified=true aud=shoal", false),
            ("github", "repository_id=7 ref=refs/tags/v*", true),
            ("github", "repository_owner_id=7", true),
            ("github", "repository=acme/shop", false),
            ("github", "sub=repo:acme/shop:ref:refs/heads/main", false),
            ("github", "repository_id=acme", false),
            ("github", "repository_id=7*", false),
            ("github", "repository_id=7 ref=*", false),
            ("github", "repository_id=7 ref=refs/*/main", false),
            ("github", "repository_id=7 event_name=pull_request*", false),
            ("gitlab", "project_id=7", true),
            ("gitlab", "project_path=acme/shop", false),
            ("other", "pipeline_id=7", true),
            ("other", "sub=acme*", false),
        ] {
            assert_eq!(check(&purpose(system), &required(rule)).is_ok(), is_good, "{rule}");
        }
    }

    #[test]
    fn person_matches_by_every_claim_and_by_an_address_only_if_it_is_verified() {
        for (rule, token, is_match) in [
            ("sub=anna", "sub=anna", true),
            ("sub=anna", "sub=annabel", false),
            ("sub=anna", "", false),
            ("", "sub=anna", false),
            ("", "", false),
            ("groups=devs", "groups=ops groups=devs", true),
            ("groups=devs hd=example.com", "groups=devs", false),
            ("email=a@example.com", "email=a@example.com email_verified=true", true),
            ("email=a@example.com", "email=a@example.com email_verified=false", false),
            ("email=a@example.com", "email=a@example.com", false),
        ] {
            assert_eq!(is_let_in("people", rule, token), is_match, "{rule} / {token}");
        }
    }

    #[test]
    fn job_that_a_outsider_can_start_matches_only_a_rule_that_names_its_trigger() {
        let main = "repository_id=7 ref=refs/heads/main";
        for (event, is_match) in [
            ("push", true),
            ("workflow_dispatch", true),
            ("pull_request", false),
            ("pull_request_target", false),
            ("issue_comment", false),
            ("workflow_run", false),
            ("invented_next_year", false),
        ] {
            assert_eq!(is_let_in("github", main, &format!("{main} event_name={event}")), is_match);
        }
        assert!(!is_let_in("github", main, main));
        let preview = "repository_id=7 event_name=pull_request";
        assert!(is_let_in("github", preview, preview));
        assert!(!is_let_in("github", preview, &format!("{preview}_target")));
        let request = "project_id=7 pipeline_source=merge_request_event";
        assert!(is_let_in("gitlab", request, request));
        assert!(!is_let_in("gitlab", "project_id=7", request));
    }

    #[test]
    fn tag_at_gitlab_does_not_pass_for_the_branch_of_its_name() {
        let job =
            |kind: &str| format!("project_id=7 pipeline_source=push ref=main ref_type={kind}");
        assert!(is_let_in("gitlab", "project_id=7 ref=main", &job("branch")));
        assert!(!is_let_in("gitlab", "project_id=7 ref=main", &job("tag")));
        assert!(is_let_in("gitlab", "project_id=7 ref=ma* ref_type=tag", &job("tag")));
    }

    fn is_let_in(system: &str, rule: &str, token: &str) -> bool {
        let mut claims = Claims::default();
        for (name, value) in pairs(token) {
            claims.0.entry(name).or_default().push(value);
        }
        matches(&purpose(system), &required(rule), &claims)
    }

    fn required(text: &str) -> Required {
        pairs(text).collect()
    }

    fn pairs(text: &str) -> impl Iterator<Item = (String, String)> {
        let split = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        split.map(|(name, value)| (name.to_owned(), value.to_owned()))
    }

    fn purpose(system: &str) -> Purpose {
        match system {
            "github" => Purpose::Jobs(CiSystem::GitHub),
            "gitlab" => Purpose::Jobs(CiSystem::GitLab),
            "other" => Purpose::Jobs(CiSystem::Other),
            _ => Purpose::People(OauthClient { id: "c".into(), secret: None, scopes: Vec::new() }),
        }
    }
}
