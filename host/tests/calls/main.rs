//! Tests of the CPU engine through the public API. They are not unit tests, because those would compile the
//! engine a second time, which takes minutes.

#[cfg(feature = "ndarray")]
mod array;
mod batches;
mod pitch;
mod short;
mod streamed;
