"""Celery with results, and chords."""

from celery import Celery, chord
from events import URL, note, run

app = Celery("celery_jobs", broker=URL, backend=URL)


@app.task(name="job")
def job(data, number):
    note("done", number, "".join(data))


@app.task(name="part")
def part(text):
    return text


def send(number, data):
    if number % 5:
        job.delay(data, number)
    else:
        chord([part.s(data[:2]), part.s(data[2:])])(job.s(number))


if __name__ == "__main__":
    run(send, lambda: app.worker_main(["worker", "--concurrency", "1"]))
