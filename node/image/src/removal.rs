//! Removes names and images by Docker's rules. An image with a lease never loses its layers.

use crate::content::ContentError;
use crate::image::Removed;
use crate::index::{Index, KeepReason};
use crate::store::{ImageLease, ImageStore, Inner, ResolveError};
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The options of a removal.
#[derive(Debug, Clone, Default)]
pub struct Removal {
    /// Whether to remove the image even if it has several names, or stopped containers use it.
    pub force: bool,
    /// Whether to keep parent images that are unnamed and otherwise unused.
    pub keep_parents: bool,
    /// The lease owners that are stopped containers.
    pub stopped: BTreeSet<String>,
    /// Images that are removed only by force, and never implicitly as the parent of a removed
    /// image. Each is mapped to the name of a service that needs it.
    pub needed: BTreeMap<Reference, String>,
}

/// Why an image was not removed.
#[derive(Debug, thiserror::Error)]
pub enum RemoveError {
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    /// The name can't be removed, because it is the last name of an image that is in use.
    #[error("conflict: unable to remove repository reference \"{name}\" (must force) - {user} is using its referenced image {}", id.short())]
    LastName { name: String, user: String, id: Digest },
    /// The image can't be deleted, because something still needs it.
    #[error("conflict: unable to delete {} ({} be forced) - image {reason}", id.short(), if *can_force { "must" } else { "cannot" })]
    Needed { id: Digest, can_force: bool, reason: String },
    /// Reading or writing the store's files failed.
    #[error(transparent)]
    Content(#[from] ContentError),
    #[error("the worker thread failed")]
    Thread(#[from] tokio::task::JoinError),
}

type Edit = Box<dyn FnOnce(&mut Remover<'_>) -> Result<(), RemoveError> + Send>;

impl ImageStore {
    /// Removes one name, or all names if given an image id. Removing the last name also removes the
    /// image, unless something needs it.
    pub async fn remove(
        &self,
        name_or_id: &str,
        how: Removal,
    ) -> Result<Vec<Removed>, RemoveError> {
        let text = name_or_id.to_owned();
        self.edit(Box::new(move |remover| remover.remove(&text, &how))).await
    }

    /// Returns the ids of the images with these names. A name with a digest matches regardless of
    /// its repository.
    pub fn ids_of<'a>(&self, names: impl Iterator<Item = &'a Reference>) -> BTreeSet<Digest> {
        let index = self.inner.index();
        names.filter_map(|name| id_of(&index, name).cloned()).collect()
    }

    /// Removes the results of build steps that are neither in `keep` nor in use.
    pub async fn remove_steps(&self, keep: BTreeSet<Digest>) -> Result<Vec<Removed>, RemoveError> {
        self.sweep(move |id, standing| *standing == KeepReason::Step && !keep.contains(id)).await
    }

    /// Removes retired images that were left behind because a crash interrupted the removal of
    /// their last container. All containers must already hold their leases.
    pub async fn remove_retired(&self) -> Result<Vec<Removed>, RemoveError> {
        self.sweep(|_, standing| matches!(standing, KeepReason::Retired(_))).await
    }

    /// Removes the layers and blobs that no image needs. Content of a pull in progress is kept.
    pub async fn collect_garbage(&self) -> Result<Vec<Digest>, RemoveError> {
        let inner = Arc::clone(&self.inner);
        Ok(shoal_spawn::spawn_blocking(move || inner.collect_garbage()).await??)
    }

    async fn sweep(
        &self,
        unwanted: impl Fn(&Digest, &KeepReason) -> bool + Send + 'static,
    ) -> Result<Vec<Removed>, RemoveError> {
        if !self.inner.index().notes.iter().any(|(id, notes)| unwanted(id, &notes.standing)) {
            return Ok(Vec::new());
        }
        self.edit(Box::new(move |remover| {
            for (id, notes) in remover.index.notes.clone() {
                if unwanted(&id, &notes.standing) {
                    remover.forget_if_unused(&id);
                }
            }
            Ok(())
        }))
        .await
    }

    async fn edit(&self, edit: Edit) -> Result<Vec<Removed>, RemoveError> {
        let inner = Arc::clone(&self.inner);
        shoal_spawn::spawn_blocking(move || {
            let mut removed = inner.change(|index| {
                let mut remover = Remover { inner: &inner, index, removed: Vec::new() };
                edit(&mut remover).map(|()| remover.removed)
            })?;
            if !matches!(removed.last(), Some(Removed::Untagged(_))) {
                removed.extend(inner.collect_garbage()?.into_iter().map(Removed::Deleted));
            }
            Ok(removed)
        })
        .await?
    }
}

impl ImageLease {
    /// Ends the lease because its owner is permanently gone. If this was the last lease on a
    /// retired image, the image is removed.
    pub async fn release(self) {
        if !matches!(self.inner.index().standing(&self.image), KeepReason::Retired(_)) {
            return;
        }
        let store = ImageStore { inner: Arc::clone(&self.inner) };
        let id = self.image.clone();
        let holder = self.holder.clone();
        drop(self);
        let edit: Edit = Box::new(move |remover| {
            if let KeepReason::Retired(holders) = &mut remover.index.notes_mut(&id).standing {
                holders.retain(|other| *other != holder);
                if holders.is_empty() {
                    remover.forget_if_unused(&id);
                }
            }
            Ok(())
        });
        if let Err(err) = store.edit(edit).await {
            tracing::warn!(%err, "failed to delete the layers of a removed image; they remain \
                 until the next prune");
        }
    }
}

/// Performs a removal on a copy of the image list. The copy is discarded if there is an error.
struct Remover<'a> {
    inner: &'a Inner,
    index: &'a mut Index,
    removed: Vec<Removed>,
}

impl Remover<'_> {
    fn remove(&mut self, text: &str, how: &Removal) -> Result<(), RemoveError> {
        let (id, name) = self.inner.find(text)?;
        if matches!(self.index.standing(&id), KeepReason::Retired(_)) {
            return Err(ResolveError::NotFound { name: text.to_owned() }.into());
        }
        let needed = how.needed.iter();
        let needed: Vec<_> =
            needed.filter_map(|it| Some((id_of(self.index, it.0)?.clone(), it))).collect();
        let check_needs = |is_lost: &dyn Fn(&Reference) -> bool| {
            let found = needed.iter().find(|(image, (used, _))| *image == id && is_lost(used));
            let Some((_, (_, service))) = found.filter(|_| !how.force) else { return Ok(()) };
            let reason = format!("is needed by service `{service}`, to run or to roll back");
            Err(RemoveError::Needed { id: id.clone(), can_force: true, reason })
        };
        if let Some(name) = name {
            // A service that is not pinned to a digest can find its image only by this tag.
            check_needs(&|used| used.digest().is_none() && *used == name)?;
            self.untag(&name);
            // Removing the image's last tag in a repository also removes its digest names in that
            // repository.
            let mut siblings = self.names(&id);
            siblings.retain(|other| other.repository() == name.repository());
            if name.digest().is_none() && siblings.iter().all(|other| other.digest().is_some()) {
                siblings.iter().for_each(|other| self.untag(other));
            }
            if !self.names(&id).is_empty() {
                return Ok(());
            }
            if let Some(holder) = self.inner.holders(&id).first().filter(|_| !how.force) {
                return Err(RemoveError::LastName {
                    name: text.to_owned(),
                    user: user(holder, ""),
                    id,
                });
            }
            if self.check(&id, how).is_err() {
                return Ok(());
            }
        }
        self.check(&id, how)?;
        check_needs(&|_| true)?;
        self.names(&id).iter().for_each(|name| self.untag(name));
        let mut next = Some(id);
        while let Some(id) = next {
            let notes = self.index.notes_mut(&id);
            notes.standing = KeepReason::Retired(self.inner.holders(&id));
            let parent = notes.parent.take().filter(|_| !how.keep_parents);
            self.forget_if_unused(&id);
            self.removed.push(Removed::Deleted(id));
            next = parent.filter(|id| {
                self.names(id).is_empty()
                    && needed.iter().all(|(image, _)| image != id)
                    && self.check(id, &Removal::default()).is_ok()
            });
        }
        Ok(())
    }

    fn check(&self, id: &Digest, how: &Removal) -> Result<(), RemoveError> {
        let needed =
            |can_force, reason| Err(RemoveError::Needed { id: id.clone(), can_force, reason });
        let holders = self.inner.holders(id);
        if self.index.notes.values().any(|notes| notes.parent.as_ref() == Some(id)) {
            return needed(false, "has dependent child images".to_owned());
        }
        if let Some(holder) = holders.iter().find(|holder| !how.stopped.contains(*holder)) {
            return needed(false, format!("is being used by {}", user(holder, "running ")));
        }
        let tags = self.index.names.values().filter(|image| *image == id).count();
        match holders.first() {
            _ if how.force => Ok(()),
            _ if tags > 1 => needed(true, "is referenced in multiple repositories".to_owned()),
            Some(holder) => needed(true, format!("is being used by {}", user(holder, "stopped "))),
            None => Ok(()),
        }
    }

    fn names(&self, id: &Digest) -> Vec<Reference> {
        let all = self.index.names.iter().chain(&self.index.digests);
        all.filter(|(_, image)| *image == id).map(|(name, _)| name.clone()).collect()
    }

    fn untag(&mut self, name: &Reference) {
        self.index.names.remove(name);
        self.index.digests.remove(name);
        self.removed.push(Removed::Untagged(name.familiar()));
    }

    fn forget_if_unused(&mut self, id: &Digest) {
        if self.inner.holders(id).is_empty() {
            self.index.images.remove(id);
            self.index.notes.remove(id);
        }
    }
}

fn id_of<'a>(index: &'a Index, name: &Reference) -> Option<&'a Digest> {
    name.digest().map_or_else(|| index.names.get(name), |digest| index.pinned(digest))
}

/// Describes a lease's owner, which is either a container id or a phrase such as `a build`.
fn user(holder: &str, state: &str) -> String {
    if holder.contains(' ') { holder.to_owned() } else { format!("{state}container {holder:.12}") }
}
