//! Literals of the queue's structs.

/// Creates a value of a struct that is `non_exhaustive`, with the syntax of a literal.
#[macro_export]
macro_rules! literal {
    ($type:ty { $($(#[$cfg:meta])* $field:ident $(: $value:expr)?),* $(,)? }) => {{
        fn json<T, F: serde::Serialize>(_: fn(T) -> F, value: F) -> serde_json::Value {
            serde_json::to_value(value).unwrap()
        }
        let fields = [$(
            $(#[$cfg])*
            (stringify!($field), json(|all: $type| all.$field, literal!(@value $field $($value)?))),
        )*];
        serde_json::from_value::<$type>(fields.into_iter().collect()).unwrap()
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}
