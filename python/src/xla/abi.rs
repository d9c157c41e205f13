//! The part of XLA's C interface that the handlers use, with the names from `xla/ffi/api/c_api.h`.
//!
//! The declarations are repeated here so that the package builds without JAX. A test compares [`layout`] with
//! the header in jaxlib. The declarations differ from the header in three ways:
//!
//! * If XLA allocates a structure, its declaration here may omit trailing fields.
//! * A field whose name starts with `_` stands for several unused fields.
//! * `Extension` lacks the prefix `XLA_FFI_`, because its name in the header depends on the version.
#![allow(non_camel_case_types, non_snake_case, non_upper_case_globals, reason = "the names of the header")]

use cluster_topk::KeyType;
use std::ffi::{c_char, c_int, c_void};
use std::mem::offset_of;
use std::ops::RangeInclusive;

/// The major version of the interface. XLA increments it when it moves or removes a field.
pub(super) const MAJOR_VERSION: c_int = 0;
/// The minor versions whose headers match these declarations. Later minor versions only add fields.
pub(super) const MINOR_VERSIONS: RangeInclusive<c_int> = 1..=6;

/// A pointer to an error object that XLA has created, or null for success.
pub(super) type Status = *mut c_void;
/// A function of XLA's C interface, which takes all its arguments in one structure.
type Function<Arguments> = unsafe extern "C" fn(*mut Arguments) -> Status;
pub(super) type Handler = Function<XLA_FFI_CallFrame>;

/// Declares the constants and the C structures, and generates [`layout`] from the same declarations.
macro_rules! declare {
    (
        $(const $constant:ident = $value:literal;)*
        $(struct $name:ident { $($field:ident: $type:ty,)* })*
    ) => {
        $(pub(super) const $constant: c_int = $value;)*
        $(#[repr(C)]
        pub(super) struct $name {
            $(pub(super) $field: $type,)*
        })*

        /// Returns pairs of a C expression and the value that it has according to these declarations.
        pub(super) fn layout() -> Vec<(String, usize)> {
            let mut checks = vec![$((stringify!($constant).to_owned(), $constant as usize)),*];
            $($(
                let (name, field) = (stringify!($name), stringify!($field).trim_start_matches("r#"));
                if !field.starts_with('_') {
                    checks.push((format!("offsetof({name}, {field})"), offset_of!($name, $field)));
                    checks.push((format!("sizeof((({name}*)0)->{field})"), size_of::<$type>()));
                }
            )*)*
            checks.extend(DATA_TYPES.map(|(code, name, _)| (format!("XLA_FFI_DataType_{name}"), code as usize)));
            checks
        }
    };
}

declare! {
    const XLA_FFI_Extension_Metadata = 1;
    const XLA_FFI_ExecutionStage_INITIALIZE = 2;
    const XLA_FFI_ExecutionStage_EXECUTE = 3;
    const XLA_FFI_HANDLER_TRAITS_COMMAND_BUFFER_COMPATIBLE = 1;
    const XLA_FFI_ArgType_BUFFER = 1;
    const XLA_FFI_RetType_BUFFER = 1;
    const XLA_FFI_Error_Code_INVALID_ARGUMENT = 3;
    const XLA_FFI_Error_Code_RESOURCE_EXHAUSTED = 8;
    const XLA_FFI_Error_Code_FAILED_PRECONDITION = 9;
    const XLA_FFI_Error_Code_INTERNAL = 13;

    struct XLA_FFI_CallFrame {
        struct_size: usize,
        extension_start: *mut Extension,
        api: *const XLA_FFI_Api,
        ctx: *mut c_void,
        stage: c_int,
        args: XLA_FFI_Args,
        rets: XLA_FFI_Rets,
    }
    struct XLA_FFI_Args {
        struct_size: usize,
        extension_start: *mut Extension,
        size: i64,
        types: *const c_int,
        args: *const *const XLA_FFI_Buffer,
    }
    struct XLA_FFI_Rets {
        struct_size: usize,
        extension_start: *mut Extension,
        size: i64,
        types: *const c_int,
        rets: *const *const XLA_FFI_Buffer,
    }
    struct XLA_FFI_Buffer {
        struct_size: usize,
        extension_start: *mut Extension,
        dtype: c_int,
        data: *mut c_void,
        rank: i64,
        dims: *const i64,
    }
    struct XLA_FFI_Api_Version {
        struct_size: usize,
        extension_start: *mut Extension,
        major_version: c_int,
        minor_version: c_int,
    }
    struct Extension {
        struct_size: usize,
        r#type: c_int,
        next: *mut Extension,
    }
    struct XLA_FFI_Metadata_Extension {
        extension_base: Extension,
        metadata: *mut XLA_FFI_Metadata,
    }
    struct XLA_FFI_Metadata {
        struct_size: usize,
        api_version: XLA_FFI_Api_Version,
        traits: u32,
    }
    struct XLA_FFI_Api {
        struct_size: usize,
        extension_start: *mut Extension,
        api_version: XLA_FFI_Api_Version,
        internal_api: *const c_void,
        XLA_FFI_Error_Create: Function<XLA_FFI_Error_Create_Args>,
        _errors_and_handlers: [*const c_void; 3],
        XLA_FFI_Stream_Get: Function<XLA_FFI_Stream_Get_Args>,
    }
    struct XLA_FFI_Error_Create_Args {
        struct_size: usize,
        extension_start: *mut Extension,
        message: *const c_char,
        errc: c_int,
    }
    struct XLA_FFI_Stream_Get_Args {
        struct_size: usize,
        extension_start: *mut Extension,
        ctx: *mut c_void,
        stream: *mut c_void,
    }
}

/// XLA's code and name for each key type.
pub(super) const DATA_TYPES: [(c_int, &str, KeyType); 12] = [
    (2, "S8", KeyType::I8),
    (3, "S16", KeyType::I16),
    (4, "S32", KeyType::I32),
    (5, "S64", KeyType::I64),
    (6, "U8", KeyType::U8),
    (7, "U16", KeyType::U16),
    (8, "U32", KeyType::U32),
    (9, "U64", KeyType::U64),
    (10, "F16", KeyType::F16),
    (11, "F32", KeyType::F32),
    (12, "F64", KeyType::F64),
    (16, "BF16", KeyType::BF16),
];
