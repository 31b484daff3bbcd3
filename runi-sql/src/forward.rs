//! Methods that a wrapper leaves to the value that it wraps.

/// Implements each listed method by calling the method with the same name on the value after `to`.
macro_rules! forward {
    (to $target:expr; $(fn $method:ident(&$this:ident $(, $arg:ident: $ty:ty)*) -> $result:ty;)+) => {
        $(fn $method(&$this $(, $arg: $ty)*) -> $result {
            $target.$method($($arg),*)
        })+
    };
}

pub(crate) use forward;
