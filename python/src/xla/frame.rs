//! The call frame that XLA passes to a handler. It also gives access to XLA's errors and to the stream.

use super::abi::*;
use crate::messages::{RowLabels, error_message};
use cluster_topk::Error;
use std::ffi::{CString, c_int, c_void};
use std::ptr::null_mut;

/// Why a handler has failed.
pub(super) enum HandlerError {
    /// An XLA error code and a message.
    Message(c_int, String),
    /// An error that one of XLA's functions has returned. The handler passes it back to XLA, which destroys
    /// it.
    XlaStatus(Status),
}

impl From<Error> for HandlerError {
    fn from(error: Error) -> Self {
        let failed_precondition =
            |text: &str| Self::Message(XLA_FFI_Error_Code_FAILED_PRECONDITION, text.into());
        let text = error_message(&error, RowLabels::default());
        match error {
            Error::NotPrimaryContext => {
                failed_precondition("XLA's stream is not in the primary context of its device")
            }
            Error::NotPrepared => {
                failed_precondition("XLA records the call in a graph, but has not initialised it")
            }
            Error::OutOfMemory { .. } => Self::Message(XLA_FFI_Error_Code_RESOURCE_EXHAUSTED, text),
            Error::Driver { .. } => Self::Message(XLA_FFI_Error_Code_INTERNAL, text),
            _ => failed_precondition(&text),
        }
    }
}

/// If `frame` is a metadata query, writes the handler's metadata and returns true. XLA sends this query when
/// the handler is registered.
///
/// The metadata allow XLA to record the handler in a command buffer (a CUDA graph). That is correct because
/// the launches depend only on the buffers' shapes and addresses, and XLA records them again if an address
/// changes.
///
/// # Safety
///
/// `frame` must be a live call frame from XLA.
pub(super) unsafe fn try_answer_metadata_query(frame: &XLA_FFI_CallFrame) -> bool {
    // SAFETY: the pointer is null, or points to the first extension of a list that lives as long as the
    // frame.
    let first = unsafe { frame.extension_start.as_ref() };
    if first.is_none_or(|extension| extension.r#type != XLA_FFI_Extension_Metadata) {
        return false;
    }
    // XLA rejects a handler whose version is newer than its own, or much older, so report the supported
    // version that is closest to XLA's. The oldest supported XLA passes no API table with this query, so a
    // null `api` counts as that version.
    let (oldest, newest) = MINOR_VERSIONS.into_inner();
    // SAFETY: the pointer is null, or points to XLA's static API table.
    let xla_minor_version = unsafe { frame.api.as_ref() }.map_or(oldest, |api| api.api_version.minor_version);
    // SAFETY: the extension has the metadata type, so it is the first field of an
    // `XLA_FFI_Metadata_Extension`.
    let extension = unsafe { &*frame.extension_start.cast::<XLA_FFI_Metadata_Extension>() };
    // SAFETY: XLA passes a valid `metadata` pointer for the handler to write to.
    let metadata = unsafe { &mut *extension.metadata };
    metadata.api_version = XLA_FFI_Api_Version {
        struct_size: size_of::<XLA_FFI_Api_Version>(),
        extension_start: null_mut(),
        major_version: MAJOR_VERSION,
        minor_version: xla_minor_version.clamp(oldest, newest),
    };
    metadata.traits = XLA_FFI_HANDLER_TRAITS_COMMAND_BUFFER_COMPATIBLE.cast_unsigned();
    true
}

/// A call frame for an actual call, as opposed to a metadata query. Its pointers are valid for `'x`.
pub(super) struct CallFrame<'x> {
    raw: &'x XLA_FFI_CallFrame,
    api: &'x XLA_FFI_Api,
}

impl<'x> CallFrame<'x> {
    /// # Safety
    ///
    /// `raw` must be a live call frame from XLA, and must not be a metadata query.
    pub(super) unsafe fn new(raw: &'x XLA_FFI_CallFrame) -> Self {
        // SAFETY: in every frame other than a metadata query, `api` points to XLA's static API table.
        Self { raw, api: unsafe { &*raw.api } }
    }

    pub(super) const fn raw(&self) -> &'x XLA_FFI_CallFrame {
        self.raw
    }

    /// Rejects a version of XLA whose structures may differ from those in [`abi`](super::abi).
    pub(super) fn check_version(&self) -> Result<(), HandlerError> {
        let XLA_FFI_Api_Version { major_version, minor_version, .. } = self.api.api_version;
        let oldest = *MINOR_VERSIONS.start();
        if major_version == MAJOR_VERSION && minor_version >= oldest {
            return Ok(());
        }
        let text = format!(
            "XLA's foreign function interface has the version {major_version}.{minor_version}: it must be \
             {MAJOR_VERSION}.{oldest} or a later {MAJOR_VERSION}.x"
        );
        Err(HandlerError::Message(XLA_FFI_Error_Code_FAILED_PRECONDITION, text))
    }

    /// Converts an error to the status that a handler returns to XLA.
    pub(super) fn error_status(&self, error: HandlerError) -> Status {
        let (errc, text) = match error {
            HandlerError::Message(code, text) => (code, text),
            HandlerError::XlaStatus(status) => return status,
        };
        let text = format!("cluster_topk.jax.top_k: {text}").replace('\0', " ");
        let message = CString::new(text).unwrap_or_default();
        let mut arguments = XLA_FFI_Error_Create_Args {
            struct_size: size_of::<XLA_FFI_Error_Create_Args>(),
            extension_start: null_mut(),
            message: message.as_ptr(),
            errc,
        };
        // SAFETY: `arguments` and `message` outlive the call, and XLA copies the message.
        unsafe { (self.api.XLA_FFI_Error_Create)(&raw mut arguments) }
    }

    /// Returns the `CUstream` on which the call must run.
    pub(super) fn stream(&self) -> Result<*mut c_void, HandlerError> {
        let mut arguments = XLA_FFI_Stream_Get_Args {
            struct_size: size_of::<XLA_FFI_Stream_Get_Args>(),
            extension_start: null_mut(),
            ctx: self.raw.ctx,
            stream: null_mut(),
        };
        // SAFETY: `ctx` is this frame's execution context, and `arguments` outlives the call.
        let status = unsafe { (self.api.XLA_FFI_Stream_Get)(&raw mut arguments) };
        if status.is_null() { Ok(arguments.stream) } else { Err(HandlerError::XlaStatus(status)) }
    }
}
