//! The description of one route, shared by the daemon, the client and the OpenAPI document.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use std::borrow::Cow;
use std::marker::PhantomData;

/// Every path of this module is below this one.
pub const PREFIX: &str = "/shoal/v1";

/// An HTTP method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Get,
    Post,
    Put,
    Delete,
}

/// The part of an [`Endpoint`] that does not depend on its types.
#[derive(Debug, Clone, Copy)]
pub struct Operation {
    pub method: Method,
    /// The path below [`PREFIX`]. A segment in braces, such as `{name}`, stands for a name or an
    /// id.
    pub path: &'static str,
    /// What the route does, for the reference.
    pub summary: &'static str,
    /// The status of a successful response.
    pub status: u16,
    /// The request headers that it reads, each with its description.
    pub headers: &'static [(&'static str, &'static str)],
}

/// A route with the types of its response, its query and its body. `()` stands for "none".
#[derive(Debug)]
pub struct Endpoint<Answer = (), Query = (), Body = ()> {
    pub operation: Operation,
    types: PhantomData<fn(Query, Body) -> Answer>,
}

impl<Answer, Query, Body> Endpoint<Answer, Query, Body> {
    /// Creates a route that responds with status 200, or with 204 if its response is `()`.
    pub const fn new(method: Method, path: &'static str, summary: &'static str) -> Self {
        let status = if size_of::<Answer>() == 0 { 204 } else { 200 };
        let operation = Operation { method, path, summary, status, headers: &[] };
        Self { operation, types: PhantomData }
    }

    /// Sets the status of a successful answer.
    #[must_use]
    pub const fn status(mut self, status: u16) -> Self {
        self.operation.status = status;
        self
    }

    /// Names the request headers that the route reads.
    #[must_use]
    pub const fn headers(mut self, headers: &'static [(&'static str, &'static str)]) -> Self {
        self.operation.headers = headers;
        self
    }
}

/// An object of Docker's Engine API, as Docker's reference describes it.
#[derive(JsonSchema)]
pub struct DockerObject(pub serde_json::Map<String, serde_json::Value>);

/// A body of bytes instead of JSON.
#[derive(JsonSchema)]
#[schemars(inline, extend("contentMediaType" = "application/octet-stream"))]
pub struct Binary(#[schemars(with = "String")] pub Vec<u8>);

/// A streaming response, with one JSON value of type `T` on each line.
pub struct Lines<T>(pub T);

impl<T: JsonSchema> JsonSchema for Lines<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        format!("Lines of {}", T::schema_name()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut line = generator.subschema_for::<T>();
        line.insert("contentMediaType".to_owned(), "application/jsonl".into());
        line
    }
}
