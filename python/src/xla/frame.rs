//! What XLA passes to a handler, and the services that it offers: errors and the stream.

use super::abi::*;
use crate::messages::{RowLabels, error_message};
use cluster_topk::Error;
use std::ffi::{CString, c_int, c_void};
use std::ptr::null_mut;

pub(super) enum HandlerError {
    /// One of XLA's codes, and a message.
    Message(c_int, String),
    /// What a function of XLA has returned. It goes back to XLA, which destroys it.
    XlaStatus(Status),
}

impl From<Error> for HandlerError {
    fn from(error: Error) -> Self {
        let refusal = |text: &str| Self::Message(XLA_FFI_Error_Code_FAILED_PRECONDITION, text.into());
        let text = error_message(&error, RowLabels::default());
        match error {
            Error::NotPrimaryContext => refusal("XLA's stream is not in the primary context of its device"),
            Error::NotPrepared => refusal("XLA records the call in a graph, but has not initialised it"),
            Error::OutOfMemory { .. } => Self::Message(XLA_FFI_Error_Code_RESOURCE_EXHAUSTED, text),
            Error::Driver { .. } => Self::Message(XLA_FFI_Error_Code_INTERNAL, text),
            _ => refusal(&text),
        }
    }
}

/// Says whether XLA has only asked for the handler's metadata, as it does when that is registered.
///
/// The handler allows XLA to record it in a command buffer, which is a CUDA graph: its launches depend only
/// on the shapes and addresses of its buffers, and XLA records it again when an address changes.
///
/// # Safety
///
/// The frame is XLA's.
pub(super) unsafe fn try_answer_metadata_query(frame: &XLA_FFI_CallFrame) -> bool {
    // SAFETY: it is null, or the first of a list that lives as long as the frame.
    let first = unsafe { frame.extension_start.as_ref() };
    if first.is_none_or(|extension| extension.r#type != XLA_FFI_Extension_Metadata) {
        return false;
    }
    // XLA refuses a handler that is newer than itself, or much older, so the handler claims the nearest
    // version that it knows. The oldest XLA passes no table of functions with this question.
    let (oldest, newest) = MINOR_VERSIONS.into_inner();
    // SAFETY: it is null, or XLA's static table.
    let of_xla = unsafe { frame.api.as_ref() }.map_or(oldest, |api| api.api_version.minor_version);
    // SAFETY: an extension of this type begins such a structure.
    let extension = unsafe { &*frame.extension_start.cast::<XLA_FFI_Metadata_Extension>() };
    // SAFETY: XLA has passed the metadata to have them written.
    let metadata = unsafe { &mut *extension.metadata };
    metadata.api_version = XLA_FFI_Api_Version {
        struct_size: size_of::<XLA_FFI_Api_Version>(),
        extension_start: null_mut(),
        major_version: MAJOR_VERSION,
        minor_version: of_xla.clamp(oldest, newest),
    };
    metadata.traits = XLA_FFI_HANDLER_TRAITS_COMMAND_BUFFER_COMPATIBLE.cast_unsigned();
    true
}

/// A call frame of XLA that is to do work. Its pointers are valid while it lives.
pub(super) struct CallFrame<'x> {
    raw: &'x XLA_FFI_CallFrame,
    api: &'x XLA_FFI_Api,
}

impl<'x> CallFrame<'x> {
    /// # Safety
    ///
    /// The frame is XLA's, and does not ask for metadata.
    pub(super) unsafe fn new(raw: &'x XLA_FFI_CallFrame) -> Self {
        // SAFETY: every such frame names XLA's static table.
        Self { raw, api: unsafe { &*raw.api } }
    }

    pub(super) const fn raw(&self) -> &'x XLA_FFI_CallFrame {
        self.raw
    }

    /// Refuses an XLA whose structures may differ from ours.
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

    /// What a handler returns for a failure.
    pub(super) fn error_status(&self, failure: HandlerError) -> Status {
        let (errc, text) = match failure {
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
        // SAFETY: the arguments outlive the call, which copies the message.
        unsafe { (self.api.XLA_FFI_Error_Create)(&raw mut arguments) }
    }

    /// The `CUstream` that the call belongs on.
    pub(super) fn stream(&self) -> Result<*mut c_void, HandlerError> {
        let mut arguments = XLA_FFI_Stream_Get_Args {
            struct_size: size_of::<XLA_FFI_Stream_Get_Args>(),
            extension_start: null_mut(),
            ctx: self.raw.ctx,
            stream: null_mut(),
        };
        // SAFETY: the context is this frame's, and the arguments outlive the call.
        let status = unsafe { (self.api.XLA_FFI_Stream_Get)(&raw mut arguments) };
        if status.is_null() { Ok(arguments.stream) } else { Err(HandlerError::XlaStatus(status)) }
    }
}
