//! The types of settings. The name of a type selects how its values are read and shown.

use std::path::PathBuf;
use std::time::Duration;

use crate::backend_url::BackendUrl;

/// A string.
pub type Text = String;
/// A URL. Its query may contain a token and is not displayed.
pub type Url = String;
/// A non-negative integer.
pub type Count = usize;
/// A number of microseconds, or -1.
pub type Microseconds = i64;
/// A number of milliseconds.
pub type Milliseconds = usize;
/// Items that commas separate. A file may also have a list.
pub type List = String;
/// A number of bytes.
pub type ByteCount = usize;
/// A duration.
pub type Period = Duration;
/// A boolean.
pub type Switch = bool;
/// A path; `None` if the setting is empty.
pub type FilePath = Option<PathBuf>;

/// Redis servers with their credentials.
pub type Servers = Vec<BackendUrl>;
