FROM python:3.15-slim
# gunicorn creates its control socket in the home directory, which the user `nobody` lacks.
ENV PYTHONUNBUFFERED=1 HOME=/tmp
WORKDIR /app

# The libraries come first, so that a change of the code does not install them again.
COPY requirements.txt .
RUN pip install --no-cache-dir -r requirements.txt

COPY . .
USER nobody
# On SIGTERM, gunicorn finishes the requests that it has begun, and then exits.
CMD ["python", "-m", "gunicorn", "--bind", "0.0.0.0:8000", "--threads", "8", "--access-logfile", "-", "app:app"]
