//! Prints the OpenAPI document; `cargo xtask fix` writes it to `docs/openapi.json`.

#![forbid(unsafe_code)]

fn main() -> Result<(), serde_json::Error> {
    serde_json::to_writer_pretty(std::io::stdout().lock(), &api::openapi::document())
}
