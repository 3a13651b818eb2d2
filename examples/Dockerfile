FROM python:3.14-slim
RUN useradd --create-home vsod && install -d -o vsod /work /work/datasets
COPY . /src
RUN pip install --no-cache-dir '/src[serve]' && rm -r /src
USER vsod
WORKDIR /work
CMD ["vsodpipe", "serve", "--data", "/work/datasets", "--host", "0.0.0.0"]
