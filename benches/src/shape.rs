//! [`Shape`], the key type and dimensions of a benchmarked call.

use std::fmt;
use std::str::FromStr;

/// The key type and dimensions of a call, written as `dtype,segments,length,k`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The key type.
    pub dtype: Dtype,
    /// The number of segments.
    pub segments: usize,
    /// The number of keys per segment.
    pub length: usize,
    /// The number of items to select from each segment.
    pub k: usize,
}

macro_rules! dtypes {
    ($($variant:ident => $name:literal),*) => {
        /// The key types that are measured.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Dtype { $(#[allow(missing_docs, reason = "named like the type")] $variant),* }

        impl Dtype {
            /// Returns the type's name in Rust, such as `f32`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name),* }
            }
        }

        impl FromStr for Dtype {
            type Err = String;
            fn from_str(s: &str) -> Result<Self, String> {
                match s {
                    $($name => Ok(Self::$variant),)*
                    _ => Err(format!("`{s}` is not one of {}", [$($name),*].join(", "))),
                }
            }
        }
    };
}
dtypes!(U8 => "u8", F16 => "f16", Bf16 => "bf16", I32 => "i32", F32 => "f32", U64 => "u64", F64 => "f64");

impl FromStr for Shape {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        let parts: Vec<_> = s.split(',').collect();
        let [dtype, segments, length, k] = parts[..] else {
            return Err("a shape is dtype,segments,length,k".into());
        };
        let number = |s: &str| s.parse().map_err(|e| format!("`{s}`: {e}"));
        Ok(Self {
            dtype: dtype.parse()?,
            segments: number(segments)?,
            length: number(length)?,
            k: number(k)?,
        })
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{},{},{}", self.dtype.name(), self.segments, self.length, self.k)
    }
}
