//! The macro that turns rows of the [table](super::table) into operations and client methods.

/// Defines one function and one client method for each row, and the list `ALL`.
macro_rules! operations {
    ($(
        #[doc = $about:literal]
        $name:ident($($parameter:ident: $type:ty),*) $(body($body:ty))? $(query($query:ty))? $(-> $answer:ty)? = $operation:expr;
    )*) => {
        pub(super) const ALL: &[Operation] = &[$($name().operation),*];

        $(
            #[doc = $about]
            pub const fn $name() -> $crate::operations::Row<fn($($type),*), ($($query,)?), ($($body,)?), ($($answer,)?)> {
                let operation = $operation.about($about)$(.takes::<$body>())?$(.asks::<$query>())?$(.answers::<$answer>())?;
                $crate::operations::Row { operation, types: std::marker::PhantomData }
            }
        )*

        impl $crate::Client {
            $(operations!(@method $about $name ($($parameter: $type),*) [$($body)?] [$($query)?] $($answer)?);)*
        }
    };
    (@method $about:literal $name:ident () [] []) => {};
    (@method $about:literal $name:ident ($($parameter:ident: $type:ty),*) [$($body:ty)?] [$($query:ty)?] $answer:ty) => {
        #[doc = $about]
        pub async fn $name(
            &self,
            $($parameter: $type,)*
            $(body: &$body,)?
            $(query: &$query,)?
        ) -> Result<$answer, $crate::ClientError> {
            const {
                let declared: &[&str] = &[$(stringify!($parameter)),*];
                assert!(declared.len() == self::$name().operation.parameter_count(), "declare one parameter for each name in the path");
            }
            let operation = self::$name().operation;
            let url = self.url_of(&operation, &[$(&$parameter.to_string()),*]);
            $(let url = $crate::client::with_query::<$query>(url, query);)?
            let request = self.request(operation.method, &url)?;
            $(let request = request.json::<$body>(body);)?
            self.send(request).await
        }
    };
}

pub(super) use operations;
