//! A shared pointer that reduces compile time.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// An [`Arc`] for the handle of a large component. The compiler knows that it is `Send` and `Sync`
/// without inspecting `T`.
///
/// To prove that a future is `Send`, the compiler walks every type that the future can reach. In a
/// method of an `#[async_trait]` it can't cache the result, and those walks were half of the time
/// that `node/daemon` took to compile.
pub struct Opaque<T>(Arc<dyn Deref<Target = T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    /// Accepts a `T` or an existing `Arc<T>`.
    pub fn new(value: impl Into<Arc<T>>) -> Self {
        Self(Arc::new(value.into()))
    }
}

impl<T: Default + Send + Sync + 'static> Default for Opaque<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: fmt::Debug> fmt::Debug for Opaque<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
