# Tondo on one machine. Build it with the folder of the wheel: see docs/operate/one-machine.md.
FROM debian:bookworm-slim
RUN apt-get update -qq \
    && apt-get install -y -qq --no-install-recommends ca-certificates libgomp1 python3-venv \
    && rm -rf /var/lib/apt/lists/*
COPY tondo-*.whl /opt/
ARG EXTRAS=llm
RUN python3 -m venv /opt/tondo \
    && /opt/tondo/bin/pip install --no-cache-dir "$(ls /opt/tondo-*.whl)[$EXTRAS]"
RUN useradd --uid 1000 --create-home --home-dir /var/lib/tondo tondo
ENV PATH=/opt/tondo/bin:$PATH TONDO_HOME=/var/lib/tondo/home TONDO_HTTP_HOST=0.0.0.0
USER tondo
WORKDIR /var/lib/tondo
VOLUME /var/lib/tondo
EXPOSE 8000
CMD ["tondo", "up", "--block"]
