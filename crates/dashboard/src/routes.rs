//! Finds the page or the action of a request, and turns the result into a response.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use certus_client::view::format;
use certus_pki::{Diagnostic, Grant, Sha256, error_code};

use crate::guard::{self, Guard};
use crate::page::{Block, Document, Message, Page, Reply, Tone};
use crate::session::Session;
use crate::visit::{FIELD, FORMAT, Visit, invalid};
use crate::{actions, export, pages, retry};

/// The largest form: a token with a hundred names.
const FORM_BYTES_MAX: usize = 32 << 10;

/// The path, the type and the content of each asset.
const ASSETS: [(&str, &str, &str); 3] = [
    ("/style.css", "text/css; charset=utf-8", include_str!("../assets/style.css")),
    ("/page.js", "text/javascript; charset=utf-8", include_str!("../assets/page.js")),
    ("/icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// Part of the assets' addresses, so that browsers may keep them.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    Sha256::of(ASSETS.map(|(_, _, content)| content).concat().as_bytes())
        .to_string()
        .chars()
        .take(8)
        .collect()
});

pub(crate) fn router(guard: Arc<Guard>, session: Arc<Session>) -> Router {
    let assets = ASSETS.into_iter().fold(Router::new(), |router, (path, kind, content)| {
        let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "private, max-age=86400")];
        router.route(path, get(move || async move { (headers, content) }))
    });
    assets
        .fallback(answer)
        .with_state(session)
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
        .layer(axum::middleware::from_fn_with_state(guard, guard::layer))
}

/// A request for a page or an action.
#[derive(Clone)]
struct Asked {
    is_action: bool,
    path: String,
    /// The query or the form, without empty values.
    params: BTreeMap<String, String>,
}

async fn answer(State(session): State<Arc<Session>>, method: Method, uri: Uri, body: String) -> Response {
    let is_action = method == Method::POST;
    if !is_action && method != Method::GET && method != Method::HEAD {
        return StatusCode::METHOD_NOT_ALLOWED.into_response();
    }
    let form = if is_action { &body } else { uri.query().unwrap_or_default() };
    let params = form_urlencoded::parse(form.as_bytes())
        .map(|(name, value)| (name.into_owned(), value.trim().to_owned()));
    let params = params.filter(|(_, value)| !value.is_empty()).collect();
    let asked = Asked { is_action, path: uri.path().to_owned(), params };
    let replying = Box::pin(reply(session.clone(), asked.clone()));
    let reply = match asked.params.get(actions::ONCE).filter(|_| is_action) {
        Some(name) => session.forms.send(name, asked.params.clone(), replying).await.unwrap_or_else(|| {
            let why =
                Diagnostic::new(error_code::USAGE, "this form was already sent, so nothing more was done");
            document(&session, &asked, None, failure(why.hint("start again from the list"), None))
        }),
        None => replying.await,
    };
    (reply.status, reply.headers, reply.body).into_response()
}

async fn reply(session: Arc<Session>, asked: Asked) -> Reply {
    let Asked { is_action, path, params } = &asked;
    let (visit, result) = if *is_action && !session.options.may_write {
        let why = Diagnostic::new(error_code::PERMISSION_DENIED, "this dashboard only reads");
        (None, Err(why.hint("for changes, run `certus dashboard --write`")))
    } else if let Some(code) = params.get("code").filter(|_| path == "/explain") {
        (None, pages::explain::error_code(&session, code).map(Some))
    } else {
        match session.client().await {
            Ok((managers, grant)) => {
                // A change and its dry run wait for every manager.
                let managers = if *is_action { managers } else { managers.hurried() };
                let (session, path, params) = (session.clone(), path.clone(), params.clone());
                let visit = Visit { session, managers, grant, now: format::now(), path, params };
                let result =
                    if *is_action { Box::pin(actions::run(&visit)).await } else { page(&visit).await };
                (Some(visit), result)
            }
            Err(why) => (None, Err(why)),
        }
    };
    let answered = match result {
        Ok(Some(page)) => {
            match params.get(FORMAT).filter(|_| !is_action).map(|format| file(&page, format, path)) {
                Some(Ok(file)) => return file,
                Some(Err(why)) => failure(why, None),
                None => (StatusCode::OK, page),
            }
        }
        Ok(None) => {
            let why = Diagnostic::new(error_code::USAGE, "the dashboard has no such page");
            (StatusCode::NOT_FOUND, failure(why, None).1)
        }
        Err(mut why) => {
            let mut form = match &visit {
                Some(visit) if *is_action || status_of(&why).0.is_client_error() => {
                    retry::form_of(visit, *is_action, &why).await
                }
                None if path == "/explain" => Some(pages::explain::forms()),
                None if path == "/create-token" && session.options.may_write => {
                    Some(pages::tokens::creation_page(true))
                }
                _ => None,
            };
            if let Some(form) = &mut form {
                retry::fill(form, |name| params.get(name).cloned().unwrap_or_default(), &mut why);
            }
            failure(why, form)
        }
    };
    if answered.0 == StatusCode::BAD_GATEWAY {
        session.reconnect();
    }
    document(&session, &asked, visit.map(|visit| visit.grant), answered)
}

async fn page(visit: &Visit) -> Result<Option<Page>, Diagnostic> {
    let mut page = Box::pin(pages::show(visit)).await?;
    if let Some(page) = page.as_mut().filter(|_| visit.managers.saw_outdated()) {
        page.blocks.insert(0, outdated());
    }
    Ok(page)
}

fn document(
    session: &Session,
    asked: &Asked,
    grant: Option<Grant>,
    (status, page): (StatusCode, Page),
) -> Reply {
    let mode = match grant {
        None if session.options.may_write => "",
        Some(grant) if grant > Grant::Read => "read and write",
        _ => "read-only",
    };
    let (operator, program) = (&session.operator, &session.options.program);
    let is_live = !asked.is_action && !status.is_client_error();
    match (Document { page: &page, path: &asked.path, operator, mode, program, is_live, version: &VERSION })
        .html()
    {
        Ok(body) => Reply { status, headers: of_type("text/html; charset=utf-8"), body },
        Err(error) => Reply {
            status: StatusCode::INTERNAL_SERVER_ERROR,
            headers: of_type("text/plain"),
            body: error.to_string(),
        },
    }
}

fn of_type(kind: &'static str) -> HeaderMap {
    HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static(kind))])
}

fn outdated() -> Block {
    let message = "this page may be outdated: no quorum of the managers has confirmed it";
    let why = Diagnostic::new(error_code::QUORUM, message)
        .hint("`certus cluster status` shows which are unreachable");
    Block::Messages("", vec![Message::of("warning", Tone::Warning, &why)])
}

fn file(page: &Page, format: &str, path: &str) -> Result<Reply, Diagnostic> {
    let table = page.blocks.iter().find_map(|block| match block {
        Block::Table(table) if table.is_exported => Some(table),
        _ => None,
    });
    let table = table.ok_or_else(|| invalid(FORMAT, &"this page has no list"))?;
    let (kind, content) = match format {
        "csv" => ("text/csv; charset=utf-8", export::csv(table)),
        "json" => ("application/json", export::json(table)),
        _ => return Err(invalid(FORMAT, &"expected csv or json")),
    };
    let name = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    let disposition = format!("attachment; filename=\"certus-{name}.{format}\"");
    let mut headers = of_type(kind);
    headers
        .extend(HeaderValue::from_str(&disposition).ok().map(|value| (header::CONTENT_DISPOSITION, value)));
    Ok(Reply { status: StatusCode::OK, headers, body: content })
}

/// Returns the page of an error. If that is about a form, the page has the form too.
fn failure(mut why: Diagnostic, form: Option<Page>) -> (StatusCode, Page) {
    let (status, title) = status_of(&why);
    let mut page = form.unwrap_or_else(|| Page { title: title.to_owned(), ..Page::default() });
    why.facts.retain(|(label, _)| label != FIELD);
    page.blocks.insert(
        0,
        Block::Messages("", vec![Message { is_error: true, ..Message::of("error", Tone::Bad, &why) }]),
    );
    (status, page)
}

fn status_of(why: &Diagnostic) -> (StatusCode, &'static str) {
    match why.code {
        error_code::PERMISSION_DENIED => (StatusCode::FORBIDDEN, "Not permitted"),
        error_code::UNKNOWN_NODE | error_code::UNKNOWN_CERTIFICATE | error_code::UNKNOWN_TOKEN => {
            (StatusCode::NOT_FOUND, "Not found")
        }
        error_code::USAGE
        | error_code::BAD_MESSAGE
        | error_code::BAD_NAME
        | error_code::OUT_OF_BOUNDS
        | error_code::KEY_MISMATCH
        | error_code::ID_IN_USE
        | error_code::ALREADY_REVOKED => (StatusCode::BAD_REQUEST, "That did not work"),
        _ => (StatusCode::BAD_GATEWAY, "The cluster could not do that"),
    }
}
