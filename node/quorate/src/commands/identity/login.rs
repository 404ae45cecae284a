//! `quorate login`: the user signs in with a browser, which is then redirected to a loopback port with a code. This command
//! exchanges the code for credentials.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, IsTerminal as _, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use clap::Args;
use quorate_client::{Client, DEFAULT_TIMEOUT, client_token};
use quorate_operations::admin;
use quorate_operations::admin::Login;
use serde::Deserialize;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::{Format, show_text, time};
use crate::response::Requests;
use crate::saved_login::is_current;

/// The sign-in timeout, which equals the time for which the node remembers the attempt.
const WAIT: Duration = Duration::from_mins(10);
/// The size limit for the head of the browser's request.
const HEAD_BYTES_MAX: u64 = 64 << 10;
/// The read timeout, needed because browsers open connections that they never use.
const HEAD_WAIT: Duration = Duration::from_secs(2);

#[derive(Args, Debug)]
pub(crate) struct LoginArgs {
    /// URL of the identity provider, if the cluster has several
    #[arg(long, value_name = "URL")]
    provider: Option<String>,
    /// Role to sign in as, if you have several [default: your first role]
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    /// Print the credentials for AWS tools, signing in only if needed: eval "$(quorate login --export)"
    #[arg(long)]
    export: bool,
    /// Print the sign-in URL without opening a browser
    #[arg(long)]
    no_browser: bool,
}

pub(crate) async fn run(args: &LoginArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let saved = client_args.access.saved_login()?;
    let may_reuse = (args.export || client_args.output == Format::Json) && args.provider.is_none();
    let has_role = |it: &Login| {
        args.role
            .as_ref()
            .is_none_or(|role| it.arn.contains(&format!("/{role}/")))
    };
    // A new sign-in replaces a damaged file.
    let login = match saved
        .read()
        .unwrap_or_default()
        .filter(|it| may_reuse && is_current(it) && has_role(it))
    {
        Some(login) => login,
        None => Box::pin(sign_in(args, &client_args.access.anonymous_client()?))
            .await
            .and_then(|login| saved.write(&login).map(|()| login))?,
    };
    let Login {
        arn,
        region,
        access_key_id: id,
        secret_access_key: secret,
        session_token: token,
        expires_at,
    } = &login;
    let text = if args.export {
        let variables = [
            ("AWS_ACCESS_KEY_ID", id),
            ("AWS_SECRET_ACCESS_KEY", secret),
            ("AWS_SESSION_TOKEN", token),
            ("AWS_REGION", region),
            ("AWS_DEFAULT_REGION", region),
        ];
        variables
            .map(|(name, value)| {
                format!(
                    "export {name}={}\n",
                    shlex::try_quote(value).unwrap_or_default()
                )
            })
            .concat()
    } else {
        format!(
            "Signed in as {arn}, until {}.\nCommands use this unless AWS_ACCESS_KEY_ID or AWS_PROFILE is set.\n",
            time(*expires_at)
        )
    };
    // What AWS's `credential_process` expects.
    let json = json!({"Version": 1, "AccessKeyId": id, "SecretAccessKey": secret, "SessionToken": token, "Expiration": time(*expires_at)});
    show_text(client_args.output, &json, &text)
}

fn encoded(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
}

fn refused(why: &str) -> Failure {
    Failure::new(Exit::NotAuthorised, format!("not signed in: {why}"))
}

async fn send(
    client: &Client,
    head: http::request::Builder,
    form: String,
    expected: u16,
) -> Result<Bytes, Failure> {
    #[derive(Deserialize)]
    struct Refusal {
        message: String,
    }
    let request = head
        .header("accept", "application/json")
        .body(form.into())
        .map_err(io::Error::other)?;
    let response = client.send_unsigned(request, DEFAULT_TIMEOUT).await?;
    match serde_json::from_slice(response.body()) {
        _ if response.status() == expected => Ok(response.into_body()),
        Ok(Refusal { message }) => Err(refused(&message)),
        Err(_) => Err(refused(&format!(
            "the node answered {}; check its version, and that the endpoint has https://",
            response.status()
        ))),
    }
}

async fn sign_in(args: &LoginArgs, client: &Client) -> Result<Login, Failure> {
    let (listener, verifier) = (
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?,
        client_token() + &client_token(),
    );
    let (port, challenge) = (
        listener.local_addr()?.port().to_string(),
        URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier)),
    );
    let [provider, role] = [&args.provider, &args.role].map(|it| it.as_deref().unwrap_or_default());
    let path = format!(
        "/console/oidc/start?{}",
        encoded(&[
            ("port", &port),
            ("challenge", &challenge),
            ("provider", provider),
            ("role", role)
        ])
    );
    // Try the URL first, so that an error appears in the terminal and not only in the browser.
    send(client, http::Request::get(&path), String::new(), 303).await?;
    let url = format!("{}{path}", client.endpoint());
    writeln!(
        io::stderr(),
        "Sign in at:\n  {url}\nIf the browser is on another machine, it ends at an address that does not load. Paste that address here."
    )?;
    if !args.no_browser {
        let _ = Command::new("xdg-open")
            .arg(&url)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
    }
    let code = tokio::time::timeout(WAIT, receive_code(listener, &challenge))
        .await
        .map_err(|_| Failure::new(Exit::WaitTimedOut, "nobody signed in within 10 minutes"))??;
    let body = send(
        client,
        http::Request::post("/console/oidc/token"),
        encoded(&[("code", &code), ("verifier", &verifier)]),
        200,
    )
    .await?;
    Ok(serde_json::from_slice(&body).map_err(io::Error::other)?)
}

/// Waits for the code, from the browser's redirect or from a URL pasted into the terminal. The threads end with the process.
async fn receive_code(listener: TcpListener, state: &str) -> Result<String, Failure> {
    let (sender, mut lines) = mpsc::channel(1);
    let pasted = sender.clone();
    thread::spawn(move || {
        listener
            .incoming()
            .filter_map(|stream| answer_browser(&stream.ok()?).ok())
            .try_for_each(|line| sender.blocking_send(line))
    });
    if io::stdin().is_terminal() {
        thread::spawn(move || {
            io::stdin()
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| pasted.blocking_send(line))
        });
    }
    while let Some(line) = lines.recv().await {
        let query = line
            .split_once('?')
            .and_then(|(_, rest)| rest.split_whitespace().next());
        let fields: BTreeMap<_, _> =
            form_urlencoded::parse(query.unwrap_or_default().as_bytes()).collect();
        if fields.get("state").is_some_and(|it| it == state) {
            return fields.get("code").map(ToString::to_string).ok_or_else(|| {
                refused(
                    fields
                        .get("error")
                        .map_or("the address has no code", |it| it),
                )
            });
        }
    }
    Err(refused("the port on loopback was closed"))
}

/// Returns the request line.
fn answer_browser(mut stream: &TcpStream) -> io::Result<String> {
    const TEXT: &str = "Return to your terminal for the result.\n";
    stream.set_read_timeout(Some(HEAD_WAIT))?;
    let mut head = BufReader::new(stream.take(HEAD_BYTES_MAX)).lines();
    let first = head.next().transpose()?.unwrap_or_default();
    let _end_of_head = head.map_while(Result::ok).find(String::is_empty);
    write!(
        stream,
        "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{TEXT}",
        TEXT.len()
    )?;
    Ok(first)
}

/// Ends the sign-in in the cluster, and deletes the saved credentials. They are deleted even if no node answers.
pub(crate) async fn logout(access: &crate::access::Access) -> Result<(), Failure> {
    let client = access.signed_in_client()?;
    access.saved_login()?.remove()?;
    if let Some(client) = client
        && let Err(error) = client.request(&admin::SignOut).await
    {
        let what = "the saved credentials are deleted, but copies of them and open shells keep working until the sign-in expires";
        return Err(Failure::new(Exit::Failed, what).because(error));
    }
    Ok(())
}
