//! What must compile and run, beside what must not.

mod arguments;
mod buffers;
mod spellings;
mod targets;
