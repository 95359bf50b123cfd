"""The oracle's Flask application. With receipts, all steps are the body of one receipt."""

from flask import Flask, request
from oracle_sessions import URL, InSession
from oracle_steps import HAS_RECEIPTS, Handled, Handler, client
from sqlalchemy import create_engine
from sqlalchemy.orm import Session, sessionmaker
from werkzeug.exceptions import Forbidden

from tenure import current_lease
from tenure.flask import Idempotency, Options

sessions = sessionmaker(create_engine(URL))
application = Flask(__name__)
application.register_error_handler(Handled, lambda _: "")
Idempotency(application, client, "shop", lambda: "ada", Options(optional=True))


@application.post("/play")
def play() -> tuple[str, int, dict[str, str]]:
    handler = Handler(request.headers["Handler"])

    def body(session: Session) -> None:
        InSession(handler, session, is_nested=HAS_RECEIPTS).run(handler.steps)
        # An exception comes before the commit.
        handler.end(Forbidden())

    with sessions() as session:
        if HAS_RECEIPTS and (lease := current_lease()) is not None:
            lease.transaction(session, body)
        else:
            body(session)
            session.commit()
    return "", handler.end(Forbidden()), {"Location": "/"}
