# sh install.sh VERSION
set -e
python3 -m pip install --quiet --upgrade --python-version 3.11 --only-binary :all: --target "deps/$1" \
    "rq==$1" redis==4.6.0 flask==3.0.3 async-timeout==4.0.3
