//! A macro that delegates trait methods to a wrapped value.

/// Implements each listed method by calling the method with the same name on the value after `to`.
macro_rules! forward {
    (to $target:expr; $(fn $method:ident(&$this:ident $(, $arg:ident: $ty:ty)*) -> $result:ty;)+) => {
        $(fn $method(&$this $(, $arg: $ty)*) -> $result {
            $target.$method($($arg),*)
        })+
    };
}

pub(crate) use forward;
