//! Code that must compile and run: the valid counterparts of the mistakes in `tests/fail`.

mod arguments;
mod buffers;
mod spellings;
mod targets;
