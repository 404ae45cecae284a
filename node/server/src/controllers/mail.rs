//! Sends an e-mail through the operator's SMTP server.

use std::error::Error;
use std::time::Duration;

use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp;
use lettre::{AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor};
use quorate_controllers::deliveries::DeliveryOutcome;
use quorate_services::notifications::outgoing::Mail;
use quorate_services::notifications::settings::MailSecurity;

const TIMEOUT: Duration = Duration::from_secs(30);
const TOO_LARGE: u16 = 552;
/// The enhanced status codes for a recipient that does not exist (RFC 3463 and RFC 7505).
const NO_RECIPIENT: [&str; 5] = ["5.1.1", "5.1.2", "5.1.3", "5.1.6", "5.1.10"];

type Transport = AsyncSmtpTransport<Tokio1Executor>;

pub(super) async fn send(mail: Mail) -> DeliveryOutcome {
    let server = format!("the mail server {}:{}", mail.server.host, mail.server.port);
    match tokio::time::timeout(TIMEOUT, Box::pin(submit(mail))).await {
        Ok(Ok(())) => DeliveryOutcome::Delivered,
        Ok(Err(error)) => {
            let why = format!("{server}: {error}");
            match error
                .downcast_ref::<smtp::Error>()
                .and_then(smtp::Error::status)
                .map(u16::from)
            {
                Some(TOO_LARGE) => DeliveryOutcome::Refused(why),
                Some(500..) if why.split(' ').any(|word| NO_RECIPIENT.contains(&word)) => {
                    DeliveryOutcome::Refused(why)
                }
                // A retry can succeed once the operator has corrected a setting.
                Some(500..) => DeliveryOutcome::Failed(why),
                _ => DeliveryOutcome::Unavailable(why),
            }
        }
        Err(_) => DeliveryOutcome::Unavailable(format!(
            "{server} did not answer within {} s",
            TIMEOUT.as_secs()
        )),
    }
}

async fn submit(
    Mail {
        server,
        sender_name,
        id,
        to,
        subject,
        body,
    }: Mail,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let from: lettre::Address = server.from.parse()?;
    let domain = from.domain().to_owned();
    // The library parses the header again, and would reject the message for a name that it cannot read back.
    let mut sender = Mailbox::new(Some(sender_name), from);
    if sender.to_string().parse::<Mailbox>().is_err() {
        sender.name = None;
    }
    let message = Message::builder()
        .message_id(Some(format!("<{id}@{domain}>")))
        .from(sender)
        .to(Mailbox::new(None, to.parse()?))
        .subject(subject)
        // Automatic responders do not answer such a message (RFC 3834, section 5).
        .raw_header(HeaderValue::new(
            HeaderName::new_from_ascii_str("Auto-Submitted"),
            "auto-generated".to_owned(),
        ))
        .singlepart(
            SinglePart::builder()
                .header(ContentType::TEXT_PLAIN)
                .body(body),
        )?;
    let mut transport = match server.security {
        MailSecurity::Tls => Transport::relay(&server.host)?,
        MailSecurity::StartTls => Transport::starttls_relay(&server.host)?,
        MailSecurity::None => Transport::builder_dangerous(&server.host),
    };
    if let Some(login) = server.login {
        transport = transport.credentials(login.into());
    }
    let transport: Transport = transport
        .port(server.port)
        .hello_name(smtp::extension::ClientId::Domain(domain))
        .build();
    transport.send(message).await?;
    Ok(())
}
