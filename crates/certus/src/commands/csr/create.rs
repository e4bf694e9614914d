//! `certus csr create`: creates a certificate signing request for a key.

use certus_cli::args::CsrNew;
use certus_cli::context::Context;
use certus_cli::files::output_file::{self, Ending};
use certus_cli::files::{self, PUBLIC, secret};
use certus_cli::output::terminal::Exit;
use certus_pki::issue::IssueError;
use certus_pki::{Csr, Diagnostic, Explain, Names, PrivateKey, Subject, pem};

use crate::commands::ca::created::note_order;
use crate::commands::config::init::key_in;

pub(crate) async fn run(context: &Context, new: CsrNew) -> Result<Exit, Diagnostic> {
    let inputs: Vec<_> = new.passphrase_file.as_deref().into_iter().chain([new.key.as_path()]).collect();
    output_file::check(&new.out, Ending::Request, &inputs)?;
    note_order(context, new.subject.as_ref());
    let passphrase = new.passphrase_file.as_deref().map(secret::passphrase).transpose()?;
    let key = PrivateKey::from_pem_with(&key_in(&new.key, passphrase.as_ref())?, passphrase.as_ref())
        .map_err(|error| error.explain().fact("file", certus_cli::input::display_path(&new.key)))?;
    let names = Names::new(new.names.all()?)?;
    let subject = match &new.subject {
        Some(subject) => subject.clone(),
        None => Subject::of_holder(new.cn.as_deref().unwrap_or_default(), &names)?,
    };
    if subject.is_empty() && names.is_empty() {
        return Err(IssueError::Nameless.explain());
    }
    let der = Csr::make_for(&key, &subject, &names)?;
    let text = pem::encode(pem::CERTIFICATE_REQUEST, &der);
    let content = if Ending::of(&new.out) == Some(Ending::Der) { der.as_slice() } else { text.as_bytes() };
    files::write(context, &new.out, content, PUBLIC, new.force)?;
    Ok(Exit::Done)
}
