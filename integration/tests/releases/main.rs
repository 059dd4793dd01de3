//! Black-box tests: the names and the stored state of earlier releases keep working. See `README.md`.

mod command_line;
mod formats;
mod http;
mod moves;
mod product;
mod recording;
