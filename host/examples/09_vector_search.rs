//! The same as `cargo run --release --package vector-search`. The program is in `examples/vector_search` of
//! the repository.

mod elsewhere;

fn main() -> std::process::ExitCode {
    elsewhere::run("vector-search", &["--release", "--package=vector-search"])
}
