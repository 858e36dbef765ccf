"""Pages use only browser-compatible charset labels and image URLs."""

import pytest

from node.service.workers.charsets import charset_of, decode
from node.service.workers.html.markup.targets import Targets
from node.service.workers.links import Links


@pytest.mark.parametrize(
    ("label", "codec", "text"),
    [
        ("windows-874", "cp874", "ภาษาไทยเป็นภาษาราชการของประเทศไทย"),
        ("windows-1250", "cp1250", "Nie można otworzyć pliku, ponieważ ścieżka jest błędna"),
        ("windows-1251", "cp1251", "Ошибка: не удалось открыть файл"),
        ("windows-1252", "cp1252", "Le fichier a été déplacé à côté de la fenêtre"),
        ("KOI8-R", "koi8-r", "Не удалось открыть файл настроек"),
        ("IBM866", "cp866", "Не удалось открыть файл настроек"),
        ("Shift_JIS", "cp932", "設定ファイルを開くことができません"),
        ("EUC-JP", "euc_jp", "設定ファイルを開くことができません"),
        ("EUC-KR", "cp949", "설정 파일을 열 수 없습니다"),
        ("GBK", "gbk", "无法打开配置文件，请检查路径"),
        ("Big5", "big5", "無法開啟設定檔，請檢查路徑"),
    ],
)
def test_legacy_text_is_decoded_and_gets_a_charset_label_that_browsers_know(label, codec, text):
    raw = text.encode(codec)
    assert charset_of(raw) == label
    assert decode(raw) == text


def test_the_comments_of_a_source_file_decide_its_encoding():
    code = b"for name in sorted(settings):\n    print(name, settings[name])\n" * 100
    assert charset_of(code + "# Не удалось открыть файл\n".encode("cp1251")) == "windows-1251"


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"plain +AGE- text",
        "Jörg".encode("utf-8-sig"),
        '<meta charset="windows-1251">Привет'.encode(),
        "\x1b[31mОшибка\x1b[0m".encode(),
        b"x = 1\n" * 50_000 + "# é".encode(),
    ],
    ids=["empty", "ASCII", "mark", "outdated declaration", "colors", "late accent"],
)
def test_utf_8_is_never_taken_for_another_encoding(raw):
    assert charset_of(raw) == "UTF-8"
    assert decode(raw) == raw.decode("utf-8-sig")


def test_a_relative_image_url_can_point_to_another_branch():
    targets = Targets(None, "", Links("acme/web"), ".")
    assert targets.address("../../raw/assets/logo.png", "raw") == "/acme/web/raw/assets/logo.png"
