//! A headless Chromium, controlled by `chromedriver` with the WebDriver protocol.
//!
//! It has an empty profile and one page. Tests use it by running scripts in the page. When the
//! fixture is dropped, it closes the session, and the driver stops the browser.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::admin::AdminClient;
use crate::ports::free_port;
use crate::process::Process;
use crate::wait::{DEADLINE, wait_until};

/// Options of the browser. They disable connections to other hosts and the screen, and the parts of its own user
/// interface that take half of its CPU time.
const ARGUMENTS: [&str; 14] = [
    "--headless=new",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-crash-reporter",
    "--disable-extensions",
    "--disable-component-extensions-with-background-pages",
    "--disable-features=InitialWebUI,MediaRouter,OptimizationHints,PreloadTopChromeWebUI,\
     SpareRendererForSitePerProcess,Translate,WebUIOmniboxAimPopup,WebUIOmniboxPopup",
    "--hide-scrollbars",
    "--window-size=1280,1000",
];

/// Keys without a character, for [`Browser::type_keys`].
pub const TAB: &str = "\u{e004}";
/// See [`TAB`].
pub const ENTER: &str = "\u{e007}";
/// See [`TAB`].
pub const ESCAPE: &str = "\u{e00c}";

/// The name of an element's number in the WebDriver protocol.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// A browser with one page.
#[derive(Debug)]
pub struct Browser {
    driver: AdminClient,
    session: String,
    // Dropped in this order: the driver, then its directory.
    _process: Process,
    _profile: TempDir,
}

impl Browser {
    /// Starts a browser.
    ///
    /// # Panics
    /// When `chromium` or `chromedriver` is missing or does not start.
    #[must_use]
    pub fn start() -> Self {
        let profile = TempDir::new().unwrap_or_else(|error| panic!("make a folder: {error}"));
        let port = free_port();
        let mut command = Command::new("chromedriver");
        // Chromium also uses this directory for its sockets and caches.
        command
            .arg(format!("--port={port}"))
            .env("TMPDIR", profile.path())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let mut process = Process::spawn("chromedriver", &mut command).unwrap_or_else(|error| {
            panic!("start chromedriver: {error}; get it with: sudo apt-get install chromium-driver")
        });
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        wait_until("chromedriver listens", DEADLINE, || {
            assert_eq!(process.exit_status(), None, "chromedriver exited immediately");
            std::net::TcpStream::connect(addr).map(drop).map_err(|error| error.to_string())
        });
        let mut arguments: Vec<String> = ARGUMENTS.map(str::to_owned).into();
        arguments.push(format!("--user-data-dir={}", profile.path().join("profile").display()));
        let options = json!({ "args": arguments });
        let logs = json!({"browser": "ALL"});
        let wanted = json!({"goog:chromeOptions": options, "goog:loggingPrefs": logs});
        let wanted = json!({"capabilities": {"alwaysMatch": wanted}});
        let mut driver = AdminClient::anonymous(addr);
        let started = ask(&mut driver, "POST", "/session", &wanted);
        let session = started.get("sessionId").and_then(Value::as_str);
        let session = session.unwrap_or_else(|| panic!("no session: {started}")).to_owned();
        Self { driver, session, _process: process, _profile: profile }
    }

    /// Opens a page.
    ///
    /// # Panics
    /// When the browser cannot.
    pub fn open(&mut self, url: &str) {
        self.command("/url", &json!({ "url": url }));
    }

    /// Runs a script in the page and returns what it returns.
    ///
    /// # Panics
    /// When the script fails.
    pub fn run(&mut self, script: &str) -> Value {
        self.command("/execute/sync", &json!({"script": script, "args": []}))
    }

    /// Waits until a script of the page returns true.
    ///
    /// # Panics
    /// When it does not in time. The message contains the text of the page.
    pub fn wait_for(&mut self, what: &str, script: &str) {
        wait_until(what, DEADLINE, || match self.run(script) {
            Value::Bool(true) => Ok(()),
            other => Err((other, self.run("return document.body.innerText"))),
        });
    }

    /// Clicks an element with the mouse. It must be visible.
    ///
    /// # Panics
    /// When it is not, or another element covers it.
    pub fn click(&mut self, selector: &str) {
        let element = self.element(selector);
        self.command(&format!("/element/{element}/click"), &json!({}));
    }

    /// Types into the element with the focus. See [`TAB`] and [`ENTER`] for keys without a character.
    ///
    /// # Panics
    /// When it does not accept keys.
    pub fn type_keys(&mut self, keys: &str) {
        let press = |key: char| {
            let key = key.to_string();
            [json!({"type": "keyDown", "value": key}), json!({"type": "keyUp", "value": key})]
        };
        let keys: Vec<Value> = keys.chars().flat_map(press).collect();
        self.act(&json!({"type": "key", "id": "keyboard", "actions": keys}));
    }

    /// Drags an element to another one and drops it there.
    ///
    /// # Panics
    /// When one of them is not visible.
    pub fn drag_and_drop(&mut self, from: &str, to: &str) {
        let (from, to) = (self.element(from), self.element(to));
        // A drag begins after some pixels. Then the driver needs a command for each step.
        self.use_mouse(&[move_to(&from, 0), press(), move_to(&from, 8)]);
        self.use_mouse(&[move_to(&to, 0)]);
        self.use_mouse(&[move_to(&to, 4)]);
        self.use_mouse(&[release()]);
    }

    /// Selects the text from the centre of an element to the centre of another one.
    ///
    /// # Panics
    /// When one of them is not visible.
    pub fn select_text(&mut self, from: &str, to: &str) {
        let (from, to) = (self.element(from), self.element(to));
        self.use_mouse(&[move_to(&from, 0), press(), move_to(&to, 0), release()]);
    }

    /// The errors in the console since the last call: failed scripts, and violations of the security policy.
    /// Responses with errors are not included.
    ///
    /// # Panics
    /// When the browser has no log.
    pub fn errors(&mut self) -> Vec<String> {
        let log = self.command("/se/log", &json!({"type": "browser"}));
        let is_error = |entry: &&Value| entry["level"] == "SEVERE" && entry["source"] != "network";
        log.as_array().expect("a list").iter().filter(is_error).map(Value::to_string).collect()
    }

    /// Sets the dark or the light theme.
    ///
    /// # Panics
    /// When the browser cannot.
    pub fn set_theme(&mut self, theme: &str) {
        let feature = json!({"name": "prefers-color-scheme", "value": theme});
        self.devtools("Emulation.setEmulatedMedia", &json!({ "features": [feature] }));
    }

    /// Sets the width of the screen in pixels.
    ///
    /// # Panics
    /// When the browser cannot.
    pub fn set_width(&mut self, width: u32) {
        let screen =
            json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", &screen);
    }

    /// Saves a screenshot of the whole page as PNG and returns its path.
    ///
    /// # Panics
    /// When the file cannot be written.
    pub fn screenshot(&mut self, folder: &Path, name: &str) -> PathBuf {
        let picture =
            self.devtools("Page.captureScreenshot", &json!({"captureBeyondViewport": true}));
        let data = picture.get("data").and_then(Value::as_str).unwrap_or_default();
        let path = folder.join(name);
        std::fs::create_dir_all(folder)
            .and_then(|()| std::fs::write(&path, decode_base64(data)))
            .unwrap_or_else(|error| panic!("write {}: {error}", path.display()));
        path
    }

    fn element(&mut self, selector: &str) -> String {
        let found = self.command("/element", &json!({"using": "css selector", "value": selector}));
        let id = found.get(ELEMENT).and_then(Value::as_str);
        id.unwrap_or_else(|| panic!("no element {selector}: {found}")).to_owned()
    }

    fn use_mouse(&mut self, actions: &[Value]) {
        let mouse = json!({"pointerType": "mouse"});
        self.act(
            &json!({"type": "pointer", "id": "mouse", "parameters": mouse, "actions": actions}),
        );
    }

    fn act(&mut self, source: &Value) {
        self.command("/actions", &json!({"actions": [source]}));
    }

    fn devtools(&mut self, command: &str, parameters: &Value) -> Value {
        self.command("/goog/cdp/execute", &json!({"cmd": command, "params": parameters}))
    }

    fn command(&mut self, path: &str, body: &Value) -> Value {
        let path = format!("/session/{}{path}", self.session);
        ask(&mut self.driver, "POST", &path, body)
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Stops the browser, which is not a child of this process.
        let path = format!("/session/{}", self.session);
        self.driver.begin("DELETE", &path, &[], b"");
        let _ = self.driver.finish(false);
    }
}

/// A movement of the mouse to a distance from the centre of an element.
fn move_to(element: &str, x: i32) -> Value {
    let origin = json!({ ELEMENT: element });
    json!({"type": "pointerMove", "duration": 100, "origin": origin, "x": x, "y": 0})
}

fn press() -> Value {
    json!({"type": "pointerDown", "button": 0})
}

fn release() -> Value {
    json!({"type": "pointerUp", "button": 0})
}

fn ask(driver: &mut AdminClient, method: &str, path: &str, body: &Value) -> Value {
    let headers = ["Content-Type: application/json"];
    let reply = driver.request(method, path, &headers, body.to_string().as_bytes());
    assert_eq!(reply.status, 200, "{method} {path}: {}", reply.text());
    reply.json().get("value").cloned().unwrap_or_default()
}

fn decode_base64(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len() / 4 * 3);
    let (mut bits, mut held) = (0_u32, 0_u32);
    for digit in text.bytes().filter_map(base64_value) {
        bits = bits << 6 | u32::from(digit);
        held += 6;
        if held >= 8 {
            held -= 8;
            bytes.extend((bits >> held).to_le_bytes().first());
            bits &= (1 << held) - 1;
        }
    }
    bytes
}

fn base64_value(digit: u8) -> Option<u8> {
    match digit {
        b'A'..=b'Z' => Some(digit - b'A'),
        b'a'..=b'z' => Some(digit - b'a' + 26),
        b'0'..=b'9' => Some(digit - b'0' + 52),
        b'+' => Some(62),
        b'/' => Some(63),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
