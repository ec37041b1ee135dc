//! Renames the images that a stack builds into that stack's own namespace, unless an admin deploys
//! it.
//!
//! The daemon lets non-admins build only under such names. The renaming lets a file work unchanged
//! for everybody, and under any stack's name.

use super::images::exists;
use super::objects;
use crate::client::Client;
use crate::commands::build::name_in_stack;
use crate::error::{CliError, Result};
use futures_util::future::join_all;
use shoal_compose::{LABEL_IMAGE, Pull, Service, Stack};
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images::stack_of;
use shoal_wire::docker::mount::MountType;
use std::collections::BTreeMap;

/// Maps each image name in the Compose files to its new name.
type Names = BTreeMap<Reference, String>;

/// Renames the images if the user's role requires it. With `no_build`, renames only those that were
/// built for the stack before.
pub(super) async fn adapt(client: &Client, stack: &mut Stack, no_build: bool) -> Result<()> {
    let builds = stack.services.iter().any(|service| service.build.is_some());
    build_where_renamed(client, stack).await?;
    if !builds {
        return Ok(());
    }
    if client.is_admin().await? {
        return check_admins_names(stack);
    }
    let mut names = built_names(stack)?;
    if no_build {
        let found = join_all(names.values().map(|name| exists(client, name))).await;
        names = names.into_iter().zip(found).filter_map(|(name, is)| is.then_some(name)).collect();
    }
    rename(stack, &names);
    Ok(())
}

/// Checks the image names in an admin's deployment. A build in a stack's namespace uses the images
/// and the cache of that stack's deployers, and the name may come from a variable that a deployer
/// has stored.
fn check_admins_names(stack: &Stack) -> Result<()> {
    for service in &stack.services {
        let mut tags = service.build.iter().flat_map(|build| &build.tags);
        if let Some(tag) =
            tags.find(|tag| Reference::parse(tag).is_ok_and(|it| stack_of(&it).is_some()))
        {
            return Err(CliError::Refused(format!(
                "{}: `{tag}` is reserved for builds by deployers: give the image another name. If \
                 a variable sets it, `shoal env ls` and `shoal audit` show where that is from",
                service.place
            )));
        }
    }
    Ok(())
}

/// A named image is normally built only if it is missing. But if a user with another role built the
/// running image, the name that this user gets may still refer to older code.
async fn build_where_renamed(client: &Client, stack: &mut Stack) -> Result<()> {
    let is_optional = |service: &Service| service.build.is_some() && service.pull.is_none();
    if !stack.services.iter().any(is_optional) {
        return Ok(());
    }
    let (present, is_admin) =
        tokio::try_join!(objects::services(client, &stack.name), client.is_admin())?;
    for service in stack.services.iter_mut().filter(|service| is_optional(service)) {
        let written = service.image().to_owned();
        let other =
            if is_admin { name_in_stack(&stack.name, &written).ok() } else { Some(written) };
        if present.iter().any(|running| running.spec.labels.get(LABEL_IMAGE) == other.as_ref()) {
            service.pull = Some(Pull::Build);
        }
    }
    Ok(())
}

fn built_names(stack: &Stack) -> Result<Names> {
    let tags =
        stack.services.iter().flat_map(|service| &service.build).flat_map(|build| &build.tags);
    let mut names = Names::new();
    for tag in tags {
        // An invalid image name is left for the daemon to reject.
        if let Ok(name) = Reference::parse(tag) {
            names.insert(name, name_in_stack(&stack.name, tag)?);
        }
    }
    Ok(names)
}

fn rename(stack: &mut Stack, names: &Names) {
    let renamed = |image: &mut String| {
        if let Some(new) = Reference::parse(image).ok().and_then(|name| names.get(&name)) {
            image.clone_from(new);
        }
    };
    for service in &mut stack.services {
        let container = &mut service.spec.task_template.container_spec;
        renamed(&mut container.image);
        for mount in
            container.mounts.iter_mut().filter(|mount| mount.kind == Some(MountType::Image))
        {
            renamed(&mut mount.source);
        }
        service.spec.labels.get_mut(LABEL_IMAGE).into_iter().for_each(renamed);
        service.build.iter_mut().flat_map(|build| &mut build.tags).for_each(renamed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_compose::Build;
    use shoal_wire::docker::service::ServiceSpec;

    fn service(image: &str, is_built: bool) -> Service {
        let mut spec = ServiceSpec::default();
        spec.labels.insert(LABEL_IMAGE.to_owned(), image.to_owned());
        image.clone_into(&mut spec.task_template.container_spec.image);
        let build = is_built.then(|| Build { tags: vec![image.to_owned()], ..Build::default() });
        let (name, place, dependencies) = Default::default();
        Service { name, place, spec, dependencies, build, pull: None, is_built: false }
    }

    #[test]
    fn all_services_follow_an_image_that_is_built_to_its_new_name() {
        let services =
            vec![service("app", true), service("app:latest", false), service("redis", false)];
        let mut stack = Stack { name: "pr-7".to_owned(), services, ..Stack::default() };
        let names = built_names(&stack).unwrap();
        rename(&mut stack, &names);
        let own = "stack.invalid/pr-7/app:latest";
        for (service, expected) in stack.services.iter().zip([own, own, "redis"]) {
            assert_eq!(service.image(), expected);
            assert_eq!(service.spec.task_template.container_spec.image, expected);
        }
        assert_eq!(stack.services[0].build.as_ref().unwrap().tags, [own]);
    }
}
