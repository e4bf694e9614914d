//! Finds the page or the action of a request, and turns the result into a response.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use certus_client::view::format;
use certus_pki::{Diagnostic, Grant, Sha256, error_code};

use crate::guard::{self, Guard};
use crate::page::{Block, Document, Message, Page, Tone};
use crate::session::Session;
use crate::visit::{FORMAT, Visit, invalid};
use crate::{actions, export, pages};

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

async fn answer(State(session): State<Arc<Session>>, method: Method, uri: Uri, body: String) -> Response {
    let is_action = method == Method::POST;
    if !is_action && method != Method::GET && method != Method::HEAD {
        return StatusCode::METHOD_NOT_ALLOWED.into_response();
    }
    let form = if is_action { &body } else { uri.query().unwrap_or_default() };
    let params = form_urlencoded::parse(form.as_bytes())
        .map(|(name, value)| (name.into_owned(), value.trim().to_owned()));
    let params: BTreeMap<String, String> = params.filter(|(_, value)| !value.is_empty()).collect();
    let format = params.get(FORMAT).filter(|_| !is_action).cloned();
    let mut mode = if session.options.may_write { "" } else { "read-only" };
    let result = async {
        if is_action && !session.options.may_write {
            let why = Diagnostic::new(error_code::PERMISSION_DENIED, "this dashboard only reads");
            return Err(why.hint("for changes, run `certus dashboard --write`"));
        }
        if let Some(code) = params.get("code").filter(|_| uri.path() == "/explain") {
            return pages::explain::error_code(&session, code).map(Some);
        }
        let (managers, grant) = session.client().await?;
        mode = if grant > Grant::Read { "read and write" } else { "read-only" };
        // A change and its dry run wait for every manager.
        let managers = if is_action { managers } else { managers.hurried() };
        let path = uri.path().to_owned();
        let visit = Visit { session: session.clone(), managers, grant, now: format::now(), path, params };
        if is_action {
            return Box::pin(actions::run(&visit)).await;
        }
        let mut page = Box::pin(pages::show(&visit)).await?;
        if let Some(page) = page.as_mut().filter(|_| visit.managers.saw_outdated()) {
            page.blocks.insert(0, outdated());
        }
        Ok(page)
    };
    let (status, page) = match result.await {
        Ok(Some(page)) => match format.map(|format| file(&page, &format, uri.path())) {
            Some(Ok(file)) => return file,
            Some(Err(why)) => failure(&why),
            None => (StatusCode::OK, page),
        },
        Ok(None) => {
            let why = Diagnostic::new(error_code::USAGE, "the dashboard has no such page");
            (StatusCode::NOT_FOUND, failure(&why).1)
        }
        Err(why) => failure(&why),
    };
    if status == StatusCode::BAD_GATEWAY {
        session.reconnect();
    }
    let operator = &session.operator;
    let is_live = !is_action && !status.is_client_error();
    let program = &session.options.program;
    let document =
        Document { page: &page, path: uri.path(), operator, mode, program, is_live, version: &VERSION };
    match document.html() {
        Ok(html) => (status, Html(html)).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

fn outdated() -> Block {
    let message = "this page may be outdated: no quorum of the managers has confirmed it";
    let why = Diagnostic::new(error_code::QUORUM, message)
        .hint("`certus cluster status` shows which are unreachable");
    Block::Messages("", vec![Message::of("warning", Tone::Warning, &why)])
}

fn file(page: &Page, format: &str, path: &str) -> Result<Response, Diagnostic> {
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
    Ok(([(header::CONTENT_TYPE, kind), (header::CONTENT_DISPOSITION, &disposition)], content).into_response())
}

fn failure(why: &Diagnostic) -> (StatusCode, Page) {
    let (status, title) = match why.code {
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
    };
    let blocks = vec![Block::Messages("", vec![Message::of("error", Tone::Bad, why)])];
    (status, Page { title: title.to_owned(), blocks, ..Page::default() })
}
