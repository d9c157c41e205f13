//! The kinds of value that a kernel can output together with a key.

/// The value that is written for each selected key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum ValueKind {
    /// No value is written.
    None = 0,
    /// The element of the value buffer that has the same position as the key.
    Payload = 1,
    /// The index of the key in its segment, as `u32`.
    IndexU32 = 2,
    /// The index of the key in its segment, as `i32`.
    IndexI32 = 3,
    /// The index of the key in its segment, as `i64`.
    IndexI64 = 4,
}
