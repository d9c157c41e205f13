//! An array as rows, whatever the type of its entries.

use crate::error::ReadError;
use cluster_topk::Key;
use cluster_topk::half::{bf16, f16};
use std::fmt::Display;

/// An array, row by row.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) shape: Shape,
    pub(crate) entries: Entries,
}

/// Dimensions whose products can be addressed.
#[derive(Debug)]
pub(crate) struct Shape {
    /// The dimensions before the last.
    pub(crate) leading: Vec<u64>,
    /// Their product.
    pub(crate) rows: usize,
    /// The last dimension.
    pub(crate) columns: usize,
}

impl Shape {
    /// The last of `sizes` is a row.
    pub(crate) fn new(sizes: &[u64]) -> Result<Self, ReadError> {
        let (&columns, leading) = sizes.split_last().ok_or(ReadError::NoDimension)?;
        // A dimension of 0 must not hide that the others overflow.
        let product = sizes.iter().try_fold(1, |product: u64, &size| product.checked_mul(size.max(1)));
        product.and_then(|product| isize::try_from(product).ok()).ok_or(ReadError::TooLarge)?;
        let rows = leading.iter().product::<u64>() as usize;
        Ok(Self { leading: leading.to_vec(), rows, columns: columns as usize })
    }

    pub(crate) fn len(&self) -> usize {
        self.rows * self.columns
    }
}

/// Unlike `vec!`, this does not end the process where the memory is refused.
pub(crate) fn zeros<K: Key>(len: usize) -> Result<Vec<K>, ReadError> {
    bytemuck::try_zeroed_vec(len).map_err(|()| ReadError::TooLarge)
}

/// What can be selected by and written.
pub(crate) trait Entry: Key + Display {
    /// The type in `.npy` files.
    type Stored: npyz::AutoSerialize;
    fn stored(self) -> Self::Stored;
    /// The same, except that all NaNs become one, which is the largest key.
    fn with_plain_nan(self) -> Self;
}

macro_rules! entries {
    ($($name:ident($entry:ty) as $stored:ty $(, $nan:expr)?;)*) => {
        /// The entries of an array.
        #[derive(Debug)]
        pub(crate) enum Entries {
            $($name(Vec<$entry>),)*
        }
        $(
            impl From<Vec<$entry>> for Entries {
                fn from(entries: Vec<$entry>) -> Self {
                    Self::$name(entries)
                }
            }
            impl Entry for $entry {
                type Stored = $stored;
                fn stored(self) -> $stored {
                    self.into()
                }
                fn with_plain_nan(self) -> Self {
                    $(if self.is_nan() {
                        return $nan;
                    })?
                    self
                }
            }
        )*
    };
}
entries! {
    U8(u8) as u8;
    U16(u16) as u16;
    U32(u32) as u32;
    U64(u64) as u64;
    I8(i8) as i8;
    I16(i16) as i16;
    I32(i32) as i32;
    I64(i64) as i64;
    F16(f16) as f16, f16::NAN;
    // NumPy has no bf16; an f32 holds the same value.
    Bf16(bf16) as f32, bf16::NAN;
    F32(f32) as f32, f32::NAN;
    F64(f64) as f64, f64::NAN;
}

/// `with_entries!(&entries, name => expression)`: the expression, where `name` is the vector, whatever it
/// holds.
macro_rules! with_entries {
    ($entries:expr, $name:ident => $then:expr) => {{
        use $crate::table::Entries;
        match $entries {
            Entries::U8($name) => $then,
            Entries::U16($name) => $then,
            Entries::U32($name) => $then,
            Entries::U64($name) => $then,
            Entries::I8($name) => $then,
            Entries::I16($name) => $then,
            Entries::I32($name) => $then,
            Entries::I64($name) => $then,
            Entries::F16($name) => $then,
            Entries::Bf16($name) => $then,
            Entries::F32($name) => $then,
            Entries::F64($name) => $then,
        }
    }};
}
pub(crate) use with_entries;
