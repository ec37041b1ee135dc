//! The macros that turn the list of requests into types.

/// Generates a struct and a [`super::ControlRequest`] variant from each row of the form
/// `Name fields -> response;`.
macro_rules! requests {
    ($($(#[$attr:meta])* $name:ident $(($id:ty))? $({ $($fields:tt)* })? -> $response:ty;)*) => {
        /// Any control request, in the form in which it is sent.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum ControlRequest {
            $($name($name),)*
        }

        /// The position of a request in the list given to `requests!`.
        #[derive(PartialEq, PartialOrd)]
        enum Row {
            $($name,)*
        }

        impl ControlRequest {
            const fn row(&self) -> Row {
                match self {
                    $(Self::$name(_) => Row::$name,)*
                }
            }
        }

        $(
            request_struct! {
                $(#[$attr])*
                #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
                $name $(($id))? $({ $($fields)* })?
            }

            impl Request for $name {
                type Response = $response;
            }

            impl From<$name> for ControlRequest {
                fn from(request: $name) -> Self {
                    Self::$name(request)
                }
            }
        )*
    };
}

macro_rules! request_struct {
    ($(#[$attr:meta])* $name:ident $(($id:ty))?) => {
        $(#[$attr])*
        pub struct $name $((pub $id))?;
    };
    ($(#[$attr:meta])* $name:ident { $($(#[$field_attr:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$attr])*
        pub struct $name {
            $($(#[$field_attr])* pub $field: $type,)*
        }
    };
}
