//! Runs the program in `examples/top_of_file` of the repository. After `cargo test --workspace` it starts
//! within seconds. That build reads slowly: for millions of numbers use `cargo run --release --package
//! top-of-file`.

mod elsewhere;

fn main() -> std::process::ExitCode {
    // With the whole workspace and an example, cargo chooses the features of the tests, and so takes the
    // libraries that it has built for those.
    elsewhere::run("top-of-file", &["--profile=test", "--workspace", "--example=05_top_of_file"])
}
