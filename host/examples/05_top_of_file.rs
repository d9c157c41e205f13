//! The same as `cargo run --release --package top-of-file`. The program is in `examples/top_of_file` of the repository.

mod elsewhere;

fn main() -> std::process::ExitCode {
    elsewhere::run("top-of-file")
}
