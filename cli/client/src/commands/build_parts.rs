//! A build whose platforms are built on several nodes, as the leader plans it. The daemon then
//! combines the results.

use crate::args::build::BuildArgs;
use crate::client::Client;
use crate::connection::config::variable;
use crate::error::{CliError, Result};
use futures_util::future::try_join_all;
use shoal_model::cluster::level;
use shoal_wire::docker::image::ImageInspect;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::build_plan::{
    BuildPart, BuildPlan, COMBINE, Combination, PLAN_BUILDS, WantedBuild, WantedBuilds,
};
use shoal_wire::v1::image::BuildQuery;

/// Requests the plan of each build. A daemon that lacks this endpoint builds everything locally.
pub(super) async fn plans(client: &Client, builds: Vec<WantedBuild>) -> Result<Vec<BuildPlan>> {
    let count = builds.len();
    if count == 0 {
        return Ok(Vec::new());
    }
    let mut wanted = WantedBuilds { builds };
    let mut answer = client.v1(&PLAN_BUILDS, &[]).body(&wanted).send().await;
    let is_refused =
        matches!(answer, Err(CliError::Daemon { code: ErrorCode::InvalidArgument, .. }));
    // A daemon of 0.2.0 refuses the fields about memory, which it does not know.
    if is_refused && client.is_below(level::V0_3).await.unwrap_or(false) {
        for build in &mut wanted.builds {
            build.may_move = false;
            build.measured_as = None;
        }
        answer = client.v1(&PLAN_BUILDS, &[]).body(&wanted).send().await;
    }
    match answer {
        Err(error) if error.is_not_found() => Ok(vec![BuildPlan::default(); count]),
        plans => plans,
    }
}

/// The requests that make up one build.
pub(super) struct Parts {
    /// The parts of the build. Never empty.
    pub(super) list: Vec<Part>,
    /// The tags of the combined image. `None` if the build is not split, and so has a single part.
    tags: Option<Vec<String>>,
}

/// One request to one builder.
pub(super) struct Part {
    pub(super) client: Client,
    pub(super) args: BuildArgs,
    /// The platform and the node, if the build has been split.
    pub(super) title: Option<String>,
    /// The reasons why some platforms of this part are not built on a native node.
    lacks: Vec<String>,
}

impl Parts {
    pub(super) fn new(client: &Client, args: &BuildArgs, plan: &BuildPlan) -> Self {
        let obstacle = obstacle(args);
        if obstacle.is_none() && plan.parts.iter().any(|part| part.node.is_some()) {
            let list = plan.parts.iter().map(|part| Part::of_platform(client, args, part));
            return Self { list: list.collect(), tags: Some(args.tag.clone()) };
        }
        let lack = |part: &BuildPart| match (&part.node, obstacle) {
            (Some(node), Some(obstacle)) => Some(format!(
                "node `{}` could build for {}, but a build with {obstacle} can't be split across \
                 nodes",
                node.name, part.platform
            )),
            _ => part.lack.clone(),
        };
        let mut args = args.clone();
        if args.platform.is_empty() {
            args.platform = plan.parts.iter().map(|part| part.platform.clone()).collect();
        }
        let lacks = plan.parts.iter().filter_map(lack).collect();
        Self { list: vec![Part { client: client.clone(), args, title: None, lacks }], tags: None }
    }

    /// Whether the parts are combined afterwards.
    pub(super) const fn is_split(&self) -> bool {
        self.tags.is_some()
    }

    /// Returns the id of the combined image. `ids` contains the image id of each part.
    pub(super) async fn combine(&self, client: &Client, mut ids: Vec<String>) -> Result<String> {
        let Some(tags) = self.tags.clone() else { return Ok(ids.pop().unwrap_or_default()) };
        let asking: Vec<_> =
            self.list.iter().zip(ids).map(|(part, id)| part.manifest(id)).collect();
        let manifests = try_join_all(asking).await?;
        let query = self.list.first().map(|part| query(&part.args)).unwrap_or_default();
        Ok(client
            .v1(&COMBINE, &[])
            .query(&query)
            .body(&Combination { manifests, tags })
            .send()
            .await?
            .id)
    }
}

impl Part {
    fn of_platform(client: &Client, args: &BuildArgs, part: &BuildPart) -> Self {
        let platform = &part.platform;
        let (client, title) = match &part.node {
            Some(node) => (
                client.of_builder(&node.id, query(args)),
                format!("{platform} on node {}", node.name),
            ),
            None => (client.clone(), platform.clone()),
        };
        let args = BuildArgs { platform: vec![platform.clone()], tag: Vec::new(), ..args.clone() };
        Self { client, args, title: Some(title), lacks: Vec::from_iter(part.lack.clone()) }
    }

    /// Extends this part's error with the reasons why the part could not be built on a native node.
    pub(super) fn explain(&self, error: CliError) -> CliError {
        if self.lacks.is_empty() {
            return error;
        }
        let mut lines = Vec::from_iter(error.text());
        lines.extend(
            self.lacks
                .iter()
                .map(|lack| format!("It was not built on a node of its platform: {lack}.")),
        );
        if let Some(usual) = variable("DOCKER_DEFAULT_PLATFORM") {
            lines.push(format!("DOCKER_DEFAULT_PLATFORM is set to {usual} on this computer."));
        }
        CliError::Refused(lines.join("\n"))
    }

    /// The digest of the manifest of this part's result.
    async fn manifest(&self, id: String) -> Result<String> {
        let call = self.client.get(&["images", &id, "json"]).query(&[("manifests", true)]);
        let descriptor = call.json::<ImageInspect>().await?.descriptor;
        let missing =
            || CliError::Protocol(format!("the builder reported no manifest for image {id}"));
        descriptor.map(|found| found.digest).ok_or_else(missing)
    }
}

/// Returns the query that tells the build endpoints which stack the build is for.
pub(super) fn query(args: &BuildArgs) -> BuildQuery {
    BuildQuery { stack: args.stack.clone() }
}

/// Returns a requested option that prevents splitting the build, because it only works with a
/// single builder.
fn obstacle(args: &BuildArgs) -> Option<&'static str> {
    let is_on = |flag: &Option<String>| {
        flag.as_deref().is_some_and(|text| {
            !text.is_empty() && crate::spec::parse::boolean(text) != Some(false)
        })
    };
    let obstacles = [
        (args.context == "-" || args.file.as_deref() == Some("-"), "standard input"),
        (!args.output.is_empty(), "--output"),
        (!args.cache_to.is_empty(), "--cache-to"),
        (!args.annotation.is_empty(), "annotations"),
        (!args.attest.is_empty() || is_on(&args.provenance) || is_on(&args.sbom), "attestations"),
    ];
    obstacles.into_iter().find_map(|(applies, what)| applies.then_some(what))
}
