FROM python:3.15-slim
ENV PYTHONUNBUFFERED=1
WORKDIR /app

# The dependencies come first, so that a code change does not install them again.
COPY requirements.txt .
RUN pip install --no-cache-dir --root-user-action ignore -r requirements.txt

COPY . .
# The settings require these variables, but collectstatic does not use their values.
RUN SECRET_KEY=unused DOMAIN=unused DATABASE_URL=postgres://unused python manage.py collectstatic --no-input
# A new volume takes its owner from this directory.
RUN mkdir media && chown nobody media

USER nobody
# On SIGTERM, gunicorn finishes the requests in progress, and then exits.
CMD ["gunicorn", "--bind", "0.0.0.0:8000", "--workers", "2", "--threads", "4", "--no-control-socket", "config.wsgi"]
