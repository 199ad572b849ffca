# Tondo's image, for one machine and for Kubernetes. Build it in a folder with Tondo's source
# distribution and constraints.txt, which `make dist` writes.

# Any image based on Debian whose python3 is 3.14.
ARG BASE=python:3.14-slim
# The server for hosted language models: none, llama.cpp or vllm.
ARG MODEL_SERVER=none
ARG MICROMAMBA=mambaorg/micromamba:2

FROM ${BASE} AS with-none
RUN apt-get update -qq \
    && apt-get install -y -qq --no-install-recommends ca-certificates libgomp1 \
    && rm -rf /var/lib/apt/lists/*

# A wheel fits only one system and one version of Python, so the image compiles its own.
# Debian's own Python has its headers in a separate package.
FROM with-none AS build
RUN headers=$(python3 -c 'import sysconfig; print(sysconfig.get_path("include"))') \
    && apt-get update -qq \
    && apt-get install -y -qq --no-install-recommends gcc libc6-dev \
        $(test -e "$headers/Python.h" || echo python3-dev)
COPY tondo-*.tar.gz /opt/
RUN python3 -m venv /opt/build \
    && /opt/build/bin/pip wheel --quiet --no-cache-dir --no-deps --wheel-dir /opt/wheels \
        /opt/tondo-*.tar.gz

FROM ${MICROMAMBA} AS conda
USER root
RUN micromamba create -qy -p /opt/llama.cpp -c conda-forge 'llama.cpp=9222=cpu*'

FROM with-none AS with-llama.cpp
COPY --from=conda /opt/llama.cpp /opt/llama.cpp
RUN ln -s /opt/llama.cpp/bin/llama-server /usr/local/bin/

# vLLM needs its own versions of PyTorch and other packages, and compiles kernels when it starts.
FROM with-none AS with-vllm
RUN apt-get update -qq \
    && apt-get install -y -qq --no-install-recommends g++ \
    && rm -rf /var/lib/apt/lists/* \
    && python3 -m venv /opt/vllm \
    && /opt/vllm/bin/pip install --no-cache-dir 'vllm==0.33.*' \
    && ln -s /opt/vllm/bin/vllm /usr/local/bin/

FROM with-${MODEL_SERVER}
ARG EXTRAS=llm
COPY constraints.txt /opt/
COPY --from=build /opt/wheels/ /opt/
# Unlike pip, uv accepts constraints with hashes together with a wheel that has none.
RUN python3 -m venv /opt/tondo \
    && /opt/tondo/bin/pip install --quiet --no-cache-dir uv==0.14.1 \
    && /opt/tondo/bin/uv pip install --quiet --no-cache --compile-bytecode --python /opt/tondo \
        --constraint /opt/constraints.txt "$(ls /opt/tondo-*.whl)[$EXTRAS]"
RUN useradd --uid 1000 --create-home --home-dir /var/lib/tondo tondo
# On 0.0.0.0, Tondo generates a certificate, unless it gets one or TONDO_TLS_PROXY=true.
# GKE mounts NVIDIA's driver at /usr/local/nvidia.
ENV PATH=/opt/tondo/bin:/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin:/usr/local/nvidia/bin \
    LD_LIBRARY_PATH=/usr/local/nvidia/lib64:/usr/local/nvidia/lib \
    NVIDIA_DRIVER_CAPABILITIES=compute,utility \
    TONDO_HOME=/var/lib/tondo/home \
    TONDO_HTTP_HOST=0.0.0.0
USER 1000
WORKDIR /var/lib/tondo
VOLUME /var/lib/tondo
EXPOSE 8000
CMD ["tondo", "up", "--block"]
