//! The error type. It has one variant per cause, which names the argument, the requirement and the given
//! value.

use cluster_topk_abi::policy::PolicyError;
use cluster_topk_abi::requirement::Contract;
use std::sync::Arc;

mod fallback;
mod names;
mod shard;
pub use fallback::Fallback;
pub use names::{ArgumentName, BufferName};
pub use shard::{ShardError, ShardTerm};

/// The error type of this crate. If a call fails validation, it writes no output.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A buffer has fewer elements than the request may read or write.
    ///
    /// An output of items needs (segments − 1) × pitch + `k` elements, or segments × pitch with
    /// `fill_to_pitch`. With `without_fill`, `k` is capped at the declared maximum segment length. For ragged
    /// segments without a `max_length`, that maximum is the size of the whole key buffer.
    #[error("{buffer} is too short: {required} elements are needed, {given} are there{}", buffer.fill_advice())]
    BufferTooShort {
        /// The buffer that is too short.
        buffer: BufferName,
        /// The number of elements needed.
        required: u128,
        /// The number of elements given.
        given: u128,
    },
    /// An offset is smaller than the previous offset.
    #[error("offsets are not monotone: row {segment} starts at {start} and ends at {end}")]
    OffsetsNotMonotone {
        /// The segment between the two offsets.
        segment: usize,
        /// The offset at which the segment starts.
        start: i128,
        /// The offset at which the segment ends.
        end: i128,
    },
    /// An offset is negative, or beyond the end of the key buffer.
    #[error("offset {index} is {offset}: offsets of these keys must be from 0 to {limit}")]
    OffsetOutOfRange {
        /// The position in the offset buffer.
        index: usize,
        /// The invalid offset.
        offset: i128,
        /// The number of keys.
        limit: u64,
    },
    /// A segment extends outside the keys that it may use.
    ///
    /// For [`Segments::windows`](crate::Segments::windows), it begins before the first key or ends after the
    /// last. For a row with [`starts`](crate::Segments::starts), its start is negative or it does not end
    /// within the pitch.
    #[error("row {segment} holds keys {begin} to {end}: both must be from 0 to {limit}")]
    WindowOutOfRange {
        /// The index of the segment.
        segment: usize,
        /// The position at which the segment begins.
        begin: i128,
        /// The position at which the segment ends.
        end: i128,
        /// The number of keys in the buffer, or in one pitch.
        limit: u64,
    },
    /// An integer is outside its declared bounds, or outside the range that the call or the output type
    /// allows.
    #[error("{argument}{} is {value}: it must be from {lo} to {hi}", row_suffix(*.segment))]
    OutOfBounds {
        /// The invalid argument.
        argument: ArgumentName,
        /// The index of the segment, if the argument has one value per segment.
        segment: Option<usize>,
        /// The smallest value allowed.
        lo: i128,
        /// The largest value allowed.
        hi: i128,
        /// The value given.
        value: i128,
    },
    /// A contract that was chosen at run time has a tie-break by index, but its determinism level is not
    /// [`GpuToGpu`](crate::requirement::Determinism::GpuToGpu).
    #[error("the contract ({contract}) is invalid: a tie-break by index requires gpu_to_gpu")]
    IllegalContract {
        /// The invalid contract.
        contract: Contract,
    },
    /// The bounds that were given at run time are invalid. The upper bound must be between 0 and 2^31 − 1,
    /// and must not be less than the lower bound.
    #[error(
        "the bounds of {argument} are {lo} and {hi}: the upper one must be from 0 to 2147483647, and not below the lower one"
    )]
    BadBounds {
        /// The argument to which the bounds belong.
        argument: ArgumentName,
        /// The lower bound given.
        lo: i128,
        /// The upper bound given.
        hi: i128,
    },
    /// A pitch is too small. Either the output rows would overlap, or the rows of a mask or page table do not
    /// cover the longest segment.
    #[error("{argument} is {given}: it must be at least {required}, the elements that a row may need{}", argument.fill_advice())]
    PitchTooSmall {
        /// The pitch that is too small.
        argument: ArgumentName,
        /// The number of elements that a row may need.
        required: u64,
        /// The pitch given.
        given: u64,
    },
    /// The element stride is 0.
    #[error("the element stride is 0: it must be at least 1")]
    ZeroStride,
    /// The row stride is ambiguous, and must be set with [`pitch`](crate::Segments::pitch).
    ///
    /// This happens if several rows have deferred lengths, and the size of the key buffer is not exactly the
    /// number of rows times the upper bound of the lengths.
    #[error(
        "the key buffer has {elements} elements, but {rows} rows of up to {bound} keys: state the distance between \
         the rows with `.pitch(…)`"
    )]
    PitchMissing {
        /// The number of elements in the key buffer.
        elements: usize,
        /// The number of rows.
        rows: u64,
        /// The upper bound of the row lengths.
        bound: u64,
    },
    /// A [`MaskBits`](crate::MaskBits) was built for a different row length.
    #[error(
        "the mask was made for {mask} keys, but {} {keys}: make a `MaskBits` of that length, and for \
         a chunk of a row one of the chunk alone",
        .segment.map_or("a row may have".to_owned(), |row| format!("row {row} has"))
    )]
    MaskLength {
        /// The index of the segment, if each segment has its own length.
        segment: Option<usize>,
        /// The length of the mask, in keys.
        mask: usize,
        /// The length of the segment, or its declared maximum.
        keys: usize,
    },
    /// Some chunks of an [`Accumulator`](crate::merging::Accumulator) have ids and others do not.
    ///
    /// This is rejected because the implicit ids of some chunks could collide with the explicit ids of
    /// others.
    #[error(
        "this chunk has {}: all chunks must have ids, or none",
        if *.has_ids { "ids, but the earlier ones had none" } else { "no ids, but the earlier ones had" }
    )]
    MixedIds {
        /// Whether the rejected chunk has ids.
        has_ids: bool,
    },
    /// The experts of a [`GroupedRouter`](crate::routing::GroupedRouter) cannot be divided into groups of
    /// equal size.
    #[error("{experts} experts do not make {groups} groups of one size")]
    UnequalGroups {
        /// The number of experts.
        experts: u32,
        /// The number of groups.
        groups: u32,
    },
    /// A [`sampling`](crate::sampling) parameter is outside its valid range, or
    /// [`next_n`](crate::Segments::next_n) is above 1 although the lengths are not a deferred sequence.
    #[error("{argument}{} is {value}: it must {required}", row_suffix(*.segment))]
    BadParameter {
        /// The invalid parameter.
        argument: ArgumentName,
        /// The index of the row, if the parameter has one value per row.
        segment: Option<usize>,
        /// The requirement, as the words that follow "it must" in the message.
        required: &'static str,
        /// The value given, formatted as text.
        value: String,
    },
    /// The input is not a batch of rows that all have the same length, which the host must know.
    ///
    /// Logits, keys to be sparsified, and the chunks of an accumulator must have this layout.
    #[error(
        "this call takes rows of one length: write `Segments::rows(&keys, rows, length)` with a plain length"
    )]
    NotRows,
    /// The array does not have the requested axis.
    #[error("there is no axis {axis}: the number of axes is {axes}, and numbering starts at 0")]
    NoSuchAxis {
        /// The requested axis.
        axis: usize,
        /// The number of axes in the array.
        axes: usize,
    },
    /// A slice does not fit the shape of its array.
    #[error("the slice {slice} does not fit an array of shape {shape:?}")]
    BadSlice {
        /// The slice, formatted as text.
        slice: String,
        /// The array's shape.
        shape: Vec<usize>,
    },
    /// An array has gaps, or its rows are reversed or not evenly spaced.
    #[error(
        "the array of shape {shape:?} has gaps or an unusual order of axes: write \
         `Segments::array_slice(&whole, s![…])` for a part of an array, or `&array.as_standard_layout()` \
         for a copy"
    )]
    ArrayLayout {
        /// The array's shape.
        shape: Vec<usize>,
    },
    /// The call has more segments than one launch can handle.
    #[error("{given} rows are too many: at most {limit}{}", cluster_width_suffix(*.cluster_width))]
    TooManySegments {
        /// The number of segments given, or 2^127 − 1 if it is larger.
        given: u128,
        /// The maximum number of segments, which is (2^31 − 1) / cluster width.
        limit: u64,
        /// The number of thread blocks that work on one segment.
        cluster_width: u32,
    },
    /// A buffer is not correctly aligned.
    #[error("{buffer} starts at address {address:#x}: the address must be a multiple of {required}")]
    Unaligned {
        /// The misaligned buffer.
        buffer: BufferName,
        /// The address of the buffer.
        address: u64,
        /// The alignment needed, in bytes.
        required: usize,
    },
    /// An output overlaps an input or another output in memory.
    #[error("{first} and {second} share memory")]
    Overlap {
        /// One of the overlapping buffers.
        first: BufferName,
        /// The other buffer.
        second: BufferName,
    },
    /// The request cannot run without a workspace in device memory, and none was provided.
    #[error(
        "this request needs a workspace of {required} bytes: pass a `u8` device buffer of that size to `Request::workspace`"
    )]
    WorkspaceMissing {
        /// A size in bytes with which the request can run. `Request::workspace_bytes` may return a larger
        /// size that allows faster kernels.
        required: u64,
    },
    /// No CUDA driver was found on this machine.
    #[error("no CUDA driver was found on this machine; `Env::cpu()` and `Env::best_available()` need none")]
    NoDriver,
    /// There is no CUDA device with the requested ordinal.
    #[error("there is no CUDA device {ordinal}: the number of devices is {count}, and numbering starts at 0")]
    NoDevice {
        /// The requested ordinal.
        ordinal: usize,
        /// The number of devices.
        count: usize,
    },
    /// The engine, or the forced backend, does not support this GPU architecture.
    #[error("compute capability {capability} is not supported: {reason}")]
    UnsupportedArchitecture {
        /// The device's compute capability.
        capability: String,
        /// What is unsupported, and how to work around it.
        reason: String,
    },
    /// The GPU engine does not support this request.
    #[error("the GPU engine cannot serve this request: {reason}")]
    Unsupported {
        /// What is unsupported, and how to work around it.
        reason: String,
    },
    /// A field of [`ClusterCaps`](crate::gpu::ClusterCaps) is outside its valid range.
    #[error("these caps of the cluster backend are not usable: {fault}")]
    BadClusterCaps {
        /// The first invalid field, and its valid range.
        fault: PolicyError,
    },
    /// A buffer belongs to a different device or context than the engine's stream. `Counters` from another
    /// context are reported as the workspace.
    #[error("{buffer} belongs to another device or context than the engine's stream")]
    WrongDevice {
        /// The buffer in question.
        buffer: BufferName,
    },
    /// A cust buffer was borrowed by a scope that belongs to a different stream than the engine's.
    #[error("{buffer} was borrowed by a scope that waits for another stream than the engine's")]
    WrongStream {
        /// The buffer in question.
        buffer: BufferName,
    },
    /// A stream from another library belongs to a different device, or to a context other than the device's
    /// primary context.
    #[error(
        "the stream belongs to another device, or to another context than the device's primary one, which \
         the CUDA runtime, cudarc and `cust::context::Context` use"
    )]
    NotPrimaryContext,
    /// The engine or a buffer uses the per-thread default stream.
    ///
    /// That handle refers to a different stream on each thread, so the library cannot ensure that a buffer is
    /// only freed after its last use.
    #[error(
        "{} is the per-thread default stream, which is another stream on each thread: use `CudaContext::new_stream` or `default_stream`",
        .buffer.map_or("the engine's stream".to_owned(), |buffer| format!("the stream that {buffer} was allocated on"))
    )]
    PerThreadStream {
        /// The buffer that was allocated on this stream, or `None` if the engine uses it.
        buffer: Option<BufferName>,
    },
    /// The engine's stream, or the stream on which a buffer was allocated, is being captured into a CUDA
    /// graph.
    ///
    /// A graph does not keep buffers or kernels alive, so calls must be captured with the unsafe `capture`
    /// method.
    #[error(
        "the stream is being captured into a CUDA graph, which keeps no buffer alive: the unsafe `Request::capture` leaves that to you"
    )]
    Capturing,
    /// [`Request::capture`](crate::Request::capture) was called, but the engine's stream is not being
    /// captured.
    #[error(
        "the engine's stream is not being captured into a CUDA graph: begin a capture, or call `Request::run`"
    )]
    NotCapturing,
    /// The stream is being captured while cudarc's event tracking is enabled. A capture cannot wait for the
    /// events of the buffers.
    #[error(
        "the stream is being captured while its context tracks events: call \
         `CudaContext::disable_event_tracking` before the buffers are made"
    )]
    TrackedUnderCapture,
    /// This build of the library contains no GPU kernels.
    #[error("this build carries no device code; {remedy}")]
    DeviceCodeMissing {
        /// How to fix the build.
        remedy: &'static str,
    },
    /// The engine's stream is being captured, but the call's kernels have not been loaded. Call `prepare`
    /// before the capture.
    #[error(
        "the stream is being captured and these kernels are not loaded yet: call `Request::prepare` before the capture begins"
    )]
    NotPrepared,
    /// A call into the CUDA driver failed. This variant requires the `gpu` feature.
    #[cfg(feature = "gpu")]
    #[error("{call} failed: {code} ({message})")]
    Driver {
        /// The name of the driver function.
        call: &'static str,
        /// The name of the driver's error code.
        code: String,
        /// The driver's description of the error.
        message: String,
        /// The underlying cudarc error.
        source: cudarc::driver::DriverError,
    },
    /// An error that only sharded calls return.
    #[error(transparent)]
    Shard(#[from] ShardError),
    /// The worker threads could not be started.
    #[error("no pool of {threads} threads could be started: {source}")]
    ThreadPool {
        /// The requested number of threads.
        threads: usize,
        /// The underlying error.
        source: ThreadPoolError,
    },
    /// The CUDA driver is too old for the kernels on this GPU.
    ///
    /// Versions use the driver's encoding, in which 11080 means CUDA 11.8.
    #[error("the driver supports CUDA {}, and this GPU needs one for CUDA {} or newer", format_cuda_version(*.found), format_cuda_version(*.required))]
    DriverTooOld {
        /// The newest CUDA version that the driver supports.
        found: u32,
        /// The minimum required CUDA version.
        required: u32,
    },
    /// No precompiled cubin can be used, and the driver's PTX JIT compiler is missing, disabled or too old,
    /// or has failed.
    #[error(
        "the driver cannot compile PTX ({code}): it needs its library `libnvidia-ptxjitcompiler`, and \
         `CUDA_DISABLE_PTX_JIT` and `CUDA_DISABLE_JIT` unset"
    )]
    Jit {
        /// The name of the driver's error code.
        code: String,
    },
    /// [`Request::fill_to_pitch`](crate::Request::fill_to_pitch) was combined with `without_fill`.
    #[error("`fill_to_pitch` has nothing to fill the rows with: leave `without_fill` out")]
    FillMissing,
    /// Host memory could not be allocated, usually the scratch memory that a call on the CPU engine may need.
    /// No output is written.
    #[error(
        "the CPU engine cannot allocate {bytes} bytes of scratch memory: select fewer items or from shorter rows at a time"
    )]
    OutOfMemory {
        /// The requested size. For a selection, this is an upper bound on what all threads need together.
        bytes: u64,
    },
    /// A call with [packed](crate::packing) output was given segments that are not ragged.
    #[error("packed results are those of ragged rows: write `Segments::ragged(&keys, &offsets)`")]
    NotRagged,
    /// The driver would have to JIT-compile the sm_90 kernels, but is older than CUDA 12.5.
    ///
    /// Such drivers miscompile the kernels, which would give wrong results. No output is written.
    #[error(
        "the driver for CUDA {} compiles the kernels wrongly for this GPU, and would have to compile them, since {fallback}: {}",
        format_cuda_version(*.found), .fallback.remedy()
    )]
    FaultyCompiler {
        /// The newest CUDA version that the driver supports, such as 12040 for CUDA 12.4.
        found: u32,
        /// The reason why no precompiled cubin can be used.
        fallback: Fallback,
    },
}

/// The reason why a thread pool could not be started. Two values are equal if their messages are equal.
#[derive(Clone, Debug, thiserror::Error)]
#[error(transparent)]
pub struct ThreadPoolError(pub(crate) Arc<dyn core::error::Error + Send + Sync>);

impl PartialEq for ThreadPoolError {
    fn eq(&self, other: &Self) -> bool {
        self.to_string() == other.to_string()
    }
}
impl Eq for ThreadPoolError {}

/// Formats a version in the driver's encoding, so that 12040 becomes "12.4".
fn format_cuda_version(version: u32) -> String {
    format!("{}.{}", version / 1000, version % 1000 / 10)
}

/// Returns the words that name a row in an error message, or an empty string if the error concerns all rows.
fn row_suffix(segment: Option<usize>) -> String {
    segment.map(|segment| format!(" of row {segment}")).unwrap_or_default()
}

/// Returns the words that explain why a launch with clusters allows fewer than 2^31 − 1 segments, or an empty
/// string if the launch has no clusters.
fn cluster_width_suffix(cluster_width: u32) -> String {
    if cluster_width > 1 { format!(" at cluster width {cluster_width}") } else { String::new() }
}
