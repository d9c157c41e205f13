//! The element types of arrays. Every array of a call, not only the keys, is described by a [`KeyType`].

use cluster_topk::KeyType;
use dlpark::ffi::{DLDataType, DLDataTypeCode};

/// Evaluates `$body` with `$T` as an alias for the Rust type of the [`KeyType`] `$dtype`.
///
/// `$T in integers` and `$T in [Variant type, …]` compile `$body` for only those types, and panic for any
/// other.
macro_rules! with_type {
    ($dtype:expr, $T:ident => $body:expr) => {
        with_type!($dtype, $T in [U8 u8, I8 i8, U16 u16, I16 i16, U32 u32, I32 i32, U64 u64, I64 i64, F32 f32, F64 f64,
            F16 cluster_topk::half::f16, BF16 cluster_topk::half::bf16] => $body)
    };
    ($dtype:expr, $T:ident in integers => $body:expr) => {
        with_type!($dtype, $T in [U8 u8, I8 i8, U16 u16, I16 i16, U32 u32, I32 i32, U64 u64, I64 i64] => $body)
    };
    ($dtype:expr, $T:ident in [$($variant:ident $type:ty),*] => $body:expr) => {
        match $dtype {
            $(cluster_topk::KeyType::$variant => {
                type $T = $type;
                $body
            })*
            #[allow(unreachable_patterns, reason = "the list may hold all types")]
            other => unreachable!("{other} should have been rejected when the array was imported"),
        }
    };
}
pub(crate) use with_type;

/// The types that `with_type!` supports with `in integers`.
pub(crate) const INTEGER_DTYPES: &[KeyType] = &[
    KeyType::U8,
    KeyType::I8,
    KeyType::U16,
    KeyType::I16,
    KeyType::U32,
    KeyType::I32,
    KeyType::U64,
    KeyType::I64,
];

/// The types that an array of indices may have.
pub(crate) const INDEX_DTYPES: &[KeyType] = &[KeyType::I64, KeyType::I32, KeyType::U32];

/// Returns the type's name, which is the same in all frameworks, and its DLPack type code.
const fn name_and_dlpack_code(dtype: KeyType) -> (&'static str, DLDataTypeCode) {
    match dtype {
        KeyType::U8 => ("uint8", DLDataTypeCode::UINT),
        KeyType::I8 => ("int8", DLDataTypeCode::INT),
        KeyType::U16 => ("uint16", DLDataTypeCode::UINT),
        KeyType::I16 => ("int16", DLDataTypeCode::INT),
        KeyType::U32 => ("uint32", DLDataTypeCode::UINT),
        KeyType::I32 => ("int32", DLDataTypeCode::INT),
        KeyType::U64 => ("uint64", DLDataTypeCode::UINT),
        KeyType::I64 => ("int64", DLDataTypeCode::INT),
        KeyType::F16 => ("float16", DLDataTypeCode::FLOAT),
        KeyType::BF16 => ("bfloat16", DLDataTypeCode::BFLOAT),
        KeyType::F32 => ("float32", DLDataTypeCode::FLOAT),
        KeyType::F64 => ("float64", DLDataTypeCode::FLOAT),
    }
}

pub(crate) const fn name(dtype: KeyType) -> &'static str {
    name_and_dlpack_code(dtype).0
}

/// Lists the `allowed` dtypes for an error message, for example "float32, float16 or bfloat16".
pub(crate) fn describe_allowed(allowed: &[KeyType]) -> String {
    let excluded_integers: Vec<_> = INTEGER_DTYPES.iter().filter(|dtype| !allowed.contains(dtype)).collect();
    // Summarise the integer dtypes in one phrase, if at most one of them is excluded.
    let integers = match excluded_integers[..] {
        [] => Some("an integer dtype".to_owned()),
        [&only] => Some(format!("an integer dtype other than {}", name(only))),
        _ => None,
    };
    let others = allowed.iter().filter(|dtype| integers.is_none() || !INTEGER_DTYPES.contains(dtype));
    let mut names: Vec<_> = others.map(|&dtype| name(dtype)).chain(integers.as_deref()).collect();
    let last = names.pop().unwrap_or_default();
    if names.is_empty() { last.into() } else { format!("{} or {last}", names.join(", ")) }
}

/// Returns the size of an element in bytes.
pub(crate) const fn size(dtype: KeyType) -> usize {
    dtype.width().bytes() as usize
}

/// Returns the type in `allowed` that matches a DLPack data type, if any. A vector type (more than one lane)
/// matches none.
pub(crate) fn from_dlpack(allowed: &[KeyType], dlpack_type: DLDataType) -> Option<KeyType> {
    let matches_dlpack = |&dtype: &KeyType| {
        (name_and_dlpack_code(dtype).1, dtype.width().bits()) == (dlpack_type.code, dlpack_type.bits.into())
    };
    allowed.iter().copied().find(matches_dlpack).filter(|_| dlpack_type.lanes == 1)
}
